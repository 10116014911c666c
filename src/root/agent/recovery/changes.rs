//! The differences between the state in a backup and that of the rebuilt server.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};
use stead_backup::details::TaskImage;
use stead_backup::manifest::JobRef;
use stead_backup::pins;
use stead_model::acl::MAINTENANCE_NAMESPACE;
use stead_model::{Job, StoredRow, VariableKey};
use stead_state::Table;

/// The records with which a drill would act in the name of the original cluster.
const OUTWARD_RECORDS: [&str; 3] = ["alerts/", "autoscaler/", "backup/"];

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Changes {
    /// The jobs to stop.
    pub stop: Vec<JobRef>,
    /// The images that the tasks keep.
    pub images: Vec<TaskImage>,
    /// Whether the original cluster still runs.
    pub is_drill: bool,
}

impl Changes {
    /// Applies all changes but [`Self::stop`]. Each version of a job is edited in place, because the
    /// node would start the restored allocations before a new version had replaced them.
    pub(super) fn edit(&self, rows: &mut Vec<StoredRow>) -> serde_json::Result<()> {
        for prefix in OUTWARD_RECORDS.into_iter().filter(|_| self.is_drill) {
            let prefix = VariableKey::new(MAINTENANCE_NAMESPACE, prefix).to_string();
            rows.retain(|row| row.0 != Table::Variables.name() || !row.1.starts_with(&prefix));
        }
        for StoredRow(table, _, value) in rows {
            if matches!(Table::named(table), Some(Table::Jobs | Table::JobVersions)) {
                let mut job: Job = stead_sys::json::from_str(value.get())?;
                if pins::apply(&mut job, &self.images) {
                    *value = serde_json::value::to_raw_value(&job)?;
                }
            }
        }
        Ok(())
    }
}

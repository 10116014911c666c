//! Moves the stored jobs to a renamed region, without a new version or a deployment.

use std::sync::Arc;

use stead_model::{Allocation, Job};

use super::transaction::Transaction;
use crate::command::RowTable;
use crate::records::{RECORD_TABLE, Record as _};
use crate::region_name::RegionName;
use crate::tables::version_key;

/// Renames the region of all job versions if the written row is the [`RegionName`].
pub(super) fn follow_row(tx: &mut Transaction<'_>, table: RowTable, key: &str) {
    if table != RECORD_TABLE || !key.starts_with(RegionName::PREFIX) {
        return;
    }
    let Some(stored) = tx.state.record::<RegionName>(RegionName::KEY) else { return };
    let name = stored.value.name;
    let outdated: Vec<_> =
        tx.state.versions.values().filter(|job| job.region != name).cloned().collect();
    for old in outdated {
        let job = Job { region: name.clone(), ..Job::clone(&old) };
        if tx.state.job(&job.key()).is_some_and(|it| version_key(it) == version_key(&job)) {
            tx.put_job(job);
        } else {
            tx.put_version(job);
        }
    }
    let relink = |alloc: &Arc<Allocation>| {
        let old = alloc.job.as_ref().filter(|job| job.region != name)?;
        let job = Arc::clone(tx.state.versions.get(&version_key(old))?);
        Some(Allocation { job: Some(job), ..Allocation::clone(alloc) })
    };
    let allocs: Vec<_> = tx.state.allocs().filter_map(relink).collect();
    for alloc in allocs {
        tx.put_alloc(alloc);
    }
}

//! Brings a project's record back with its job, for the restore of a backup.
//!
//! The saved definition is staged beside the restore's journal. It becomes a new version only when
//! the job is healthy, so an undone restore leaves the record as it was.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::json;
use stead_compose::record::Definition;
use stead_feature::{Items, Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::{Job, JobKey};
use stead_sys::error::ErrorKind;

use crate::fingerprint::fingerprint;
use crate::images::{self, Images};
use crate::{Projects, Record, adopt, plan};

/// Each chunk is stored as a JSON string, which may double its size.
const CHUNK_BYTES: usize = 30 << 10;

/// A project's definition in a backup.
#[derive(Debug, Serialize, Deserialize)]
pub struct Saved {
    /// `None` in a backup of 0.2.0.
    definition: Option<Definition>,
    describes_job: bool,
    note: String,
}

impl Saved {
    /// Reads the record of `job` from the backup's variables. Returns `None` for a plain job.
    pub fn find(job: &Job, variables: &BTreeMap<String, Items>, backup_id: &str) -> Option<Self> {
        // A damaged record must not prevent the restore of the data.
        let wanted = adopt::can_have_record(job).then(|| fingerprint(job))?;
        let (definition, found) =
            Record::decode(&job.key(), variables, &wanted).ok().flatten().unzip();
        let note = format!("Restored from backup {backup_id}");
        Some(Self { definition, describes_job: found == Some(wanted), note })
    }

    /// Stores the definition below `prefix`. The job must have been restored over the `replaced` one.
    pub async fn stage(
        &self,
        store: &Store,
        key: &JobKey,
        prefix: &str,
        replaced: Option<&Job>,
    ) -> NodeApiResult<()> {
        let number = Record::read(store, key).map_or(0, |record| plan::current_number(&record));
        let text = json!([self, number, images::of(replaced)]).to_string();
        let mut start = 0;
        while start < text.len() {
            let end = text.floor_char_boundary(start + CHUNK_BYTES);
            store.put(&format!("{prefix}text/{start:09}"), &&text[start..end]).await?;
            start = end;
        }
        let restored = store.0.state().job(key).map(|job| fingerprint(job)).unwrap_or_default();
        store.put(&format!("{prefix}job"), &restored).await
    }
}

/// Adds the staged definition to the record, if the job is still the restored one. Can be repeated.
pub async fn commit(
    projects: &Projects,
    store: &Store,
    key: &JobKey,
    prefix: &str,
) -> NodeApiResult<()> {
    let marker = format!("{prefix}job");
    let Some(restored) = store.get::<String>(&marker)? else { return Ok(()) };
    let _guard = projects.lock(key).await;
    let mut record = Record::read(store, key)?;
    if restored == record.fingerprint() {
        let text: String = store.list::<String>(&format!("{prefix}text/"))?.into_values().collect();
        let damaged = |_| fail(ErrorKind::Internal, format!("the record `{prefix}` is damaged"));
        let (saved, number, replaced): (Saved, u64, Images) =
            serde_json::from_str(&text).map_err(damaged)?;
        if let Some(definition) = &saved.definition {
            record.append(definition, "stead", &saved.note).await?;
        }
        let is_current =
            saved.definition.is_none() && record.current().is_some_and(|it| it.job == restored);
        if !(saved.describes_job || is_current) {
            adopt::append(&mut record).await?;
        }
        images::note_restore(&mut record, number, replaced).await?;
    }
    store.delete(&marker).await
}

//! Brings a project's record back with its job, for the restore of a backup.
//!
//! The saved definition is staged beside the restore's journal. It becomes a new version only when
//! the job is healthy, so an undone restore leaves the record as it was.

use std::collections::BTreeMap;

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::json;
use stead_compose::convert::Options;
use stead_compose::record::Definition;
use stead_compose::stored;
use stead_feature::{Items, Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::{Job, JobKey};
use stead_plan::access;
use stead_sys::error::ErrorKind;

use crate::fingerprint::{fingerprint, matches};
use crate::images::restore_step;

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
        Some(Self {
            definition,
            describes_job: found.is_some_and(|it| matches(&it, &wanted)),
            note,
        })
    }

    /// Stores the definition below `prefix`. The job must have been restored.
    pub async fn stage(
        &self,
        store: &Store,
        key: &JobKey,
        prefix: &str,
        _replaced: Option<&Job>,
    ) -> NodeApiResult<()> {
        let number = Record::read(store, key).map_or(0, |record| plan::current_number(&record));
        // A leader of version 0.3.0 expects the third element.
        let text = json!([self, number, {}]).to_string();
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
    if matches(&restored, &record.fingerprint()) {
        let restored = record.fingerprint();
        record.head.keeps_access = true;
        let text: String = store.list::<String>(&format!("{prefix}text/"))?.into_values().collect();
        let damaged = |_| fail(ErrorKind::Internal, format!("the record `{prefix}` is damaged"));
        let (saved, number, _): (Saved, u64, IgnoredAny) =
            stead_sys::json::from_str(&text).map_err(damaged)?;
        let is_added = record
            .current()
            .is_some_and(|it| it.version.number > number && matches(&it.job, &restored));
        if let Some(definition) = saved.definition.as_ref().filter(|_| !is_added) {
            record.append_as(definition, "stead", &saved.note, &restore_step(number)).await?;
        }
        let is_current = saved.definition.is_none()
            && record.current().is_some_and(|it| matches(&it.job, &restored));
        if !(saved.describes_job || is_current) {
            adopt::append(&mut record).await?;
        }
    }
    store.delete(&marker).await
}

/// Gives a job from a backup, and its `saved` definition, today's access settings. Returns whether
/// the job has changed.
#[doc(hidden)]
pub fn keep_access(store: &Store, job: &mut Job, saved: Option<&mut Saved>) -> bool {
    let (key, before) = (job.key(), job.clone());
    let record = Record::read(store, &key).ok().filter(|_| saved.is_some());
    let today = record.and_then(|it| it.definition(it.current()?).ok());
    let old = saved.and_then(|it| it.definition.as_mut());
    let today = today.filter(|it| old.as_deref() != Some(it));
    if let Some(current) = store.0.state().job(&key) {
        access::keep(current, job);
    } else if let Some(draft) = today.as_ref().and_then(|it| stored::draft(&key.id, it)) {
        // After `down`, only the record has the settings.
        access::keep_routes(&draft, job);
    }
    let has_changed = *job != before;
    if let Some(old) = old {
        if let Some(today) = &today {
            access::keep_definition(today, old);
        }
        if has_changed {
            old.domains = Options::of_job(job).domains.iter().map(ToString::to_string).collect();
        }
    }
    has_changed
}

/// Adds a version for a restore that has replaced only data, if `number` is still the current one.
#[doc(hidden)]
pub async fn note(
    projects: &Projects,
    store: &Store,
    key: &JobKey,
    number: u64,
    cause: &str,
) -> NodeApiResult<()> {
    let _guard = projects.lock(key).await;
    // A damaged record must not prevent the restore of the data.
    let Ok(mut record) = Record::read(store, key) else { return Ok(()) };
    let entry = record.current().filter(|it| it.version.number == number && !record.is_changing());
    let Some((Ok(definition), old)) = entry.map(|it| (record.definition(it), it.clone())) else {
        return Ok(());
    };
    record.append_as(&definition, "stead", cause, &restore_step(number)).await?;
    // A direct edit of the job or its variables must stay recognizable.
    if let Some(new) = record.head.entries.last_mut() {
        (new.job, new.variables) = (old.job, old.variables);
    }
    record.save().await
}

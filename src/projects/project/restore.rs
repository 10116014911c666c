//! Brings a project's record back with its job, for the restore of a backup.
//!
//! The saved definition is staged beside the restore's journal. It becomes a new version only when
//! the job is healthy, so an undone restore leaves the record as it was.

use std::collections::BTreeMap;

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::json;
use stead_compose::access::Access;
use stead_compose::convert::Options;
use stead_compose::record::Definition;
use stead_compose::stored;
use stead_feature::{Items, Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::{Job, JobKey};
use stead_plan::access;
use stead_sys::error::{Error, ErrorKind};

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
    /// The record of access. `None` stands for the rules of the definition's files.
    #[serde(default)]
    access: Option<Access>,
    describes_job: bool,
    note: String,
}

impl Saved {
    /// Reads the record of `job` from the backup's variables. Returns `None` for a plain job.
    pub fn find(job: &Job, variables: &BTreeMap<String, Items>, backup_id: &str) -> Option<Self> {
        // A damaged record must not prevent the restore of the data.
        let wanted = adopt::can_have_record(job).then(|| fingerprint(job))?;
        let decoded = Record::decode(&job.key(), variables, &wanted).ok().flatten();
        let describes_job = decoded.as_ref().is_some_and(|it| matches(&it.1, &wanted));
        let (definition, access) = decoded.map(|it| (it.0, it.2)).unzip();
        let note = format!("Restored from backup {backup_id}");
        Some(Self { definition, access: access.flatten(), describes_job, note })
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
            let (access, step) = (saved.access.clone().unwrap_or_default(), restore_step(number));
            record.append_as(definition, Some(&access), "stead", &saved.note, &step).await?;
        }
        let is_current = saved.definition.is_none()
            && record.current().is_some_and(|it| matches(&it.job, &restored));
        if !(saved.describes_job || is_current) {
            adopt::append(&mut record).await?;
        }
    }
    store.delete(&marker).await
}

/// Gives a job from a backup, and its `saved` definition, today's access settings. For an app that is
/// down or deleted, those are its last ones. Returns whether the job has changed.
#[doc(hidden)]
pub fn keep_access(store: &Store, job: &mut Job, saved: Option<&mut Saved>) -> NodeApiResult<bool> {
    let (key, before) = (job.key(), job.clone());
    let read = || {
        let record = Record::read(store, &key)?;
        let definition = record.entries().last().map(|it| record.definition(it)).transpose()?;
        NodeApiResult::Ok((record.last_job()?, definition, record.last_access()?))
    };
    let stored = store.0.state().job(&key).map(|it| Job::clone(it));
    let (last, today, record) = match saved.as_ref().map(|_| read()).transpose() {
        Err(error) if stored.is_none() => {
            let text = format!("failed to read the access settings of {}: {error}", key.id);
            return Err(Error::conflict(text)
                .hint("-old-access restores those of the backup")
                .into());
        }
        // A damaged record must not prevent the restore of the data.
        found => found.ok().flatten().unwrap_or_default(),
    };
    if let Some(current) = stored.or(last) {
        access::keep(&current, job);
        access::keep_labels(&current, job);
    } else if let Some(draft) = today.as_ref().and_then(|it| stored::draft(&key.id, it)) {
        // The record of 0.3.0 has no job.
        access::keep_routes(&draft, job);
    }
    let has_changed = *job != before;
    if let Some((Some(old), kept)) = saved.map(|it| (it.definition.as_mut(), &mut it.access)) {
        let options = Options::of_job(job);
        if let Some(today) = today.as_ref().filter(|it| *it != old) {
            access::keep_definition(today, old);
        }
        // After `down -volumes`, only the job has them.
        if has_changed || record.is_forgotten {
            old.domains = options.domains.iter().map(ToString::to_string).collect();
        }
        if record.is_forgotten {
            old.public = options.public.iter().map(ToString::to_string).collect();
        }
        if today.is_some() {
            *kept = crate::access::returning(&record, &key.id, old, None);
        }
    }
    Ok(has_changed)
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
    record.append_as(&definition, None, "stead", cause, &restore_step(number)).await?;
    // A direct edit of the job or its variables must stay recognizable.
    if let Some(new) = record.head.entries.last_mut() {
        (new.job, new.variables) = (old.job, old.variables);
    }
    record.save().await
}

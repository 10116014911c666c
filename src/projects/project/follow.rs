//! Keeps the record, the variables and the job in agreement.
//!
//! ```text
//! head: pending ─▶ write the variables ─▶ register the job ─▶ head: new version
//!       └── interrupted: restore the variables ──┘└── interrupted: add the version ──┘
//! ```
//!
//! The registration decides a change. A job that returns to an earlier version in another way takes
//! the record and the variables with it.

use serde_json::json;
use stead_compose::convert::{DIGEST_META, values_digest};
use stead_compose::deploy::RECREATED_META;
use stead_feature::{Store, api_error, fail};
use stead_http::feature_api::RevertGuard;
use stead_http::node_api::NodeApiResult;
use stead_model::project::record_key;
use stead_model::{Job, JobKey, Timestamp};
use stead_server::RegisterJob;
use stead_server::lease::Lease;
use stead_sys::clock;
use stead_sys::error::ErrorKind;

use crate::fingerprint::{fingerprint, matches};
use crate::store::Pending;
use crate::variables::{self, Managed};
use crate::{Entry, Projects, Record, delete, edit};

/// Fails while an operation holds the project's job.
pub(crate) fn check_lease(store: &Store, key: &JobKey) -> NodeApiResult<()> {
    let Some(lease) = Lease::of_job(&store.0.state(), key) else { return Ok(()) };
    Err(fail(ErrorKind::Conflict, lease.refusal(&format!("project {:?}", key.id))))
}

/// Reads the record, after it has caught up with the job. The caller holds the project's lock.
pub(crate) async fn settle(store: &Store, key: &JobKey) -> NodeApiResult<Record> {
    check_lease(store, key)?;
    let mut record = Record::read(store, key)?;
    resolve(&mut record).await?;
    Box::pin(delete::follow_namespace(&mut record)).await?;
    match (record.current().map(|entry| entry.job.clone()), record.job()) {
        (None, _) => delete::expire(&mut record).await?,
        (Some(recorded), Some(job)) if !matches(&recorded, &fingerprint(&job)) => {
            Box::pin(follow(&mut record, &job)).await?;
        }
        _ => {}
    }
    if record.current().is_some() && record.note_job().await? {
        record.save().await?;
    }
    Ok(record)
}

/// Records that the variables `written` and then the job are about to change.
pub(crate) async fn begin(
    record: &mut Record,
    entry: Option<Entry>,
    written: &Managed,
) -> NodeApiResult<()> {
    let stored = variables::read_all(record)?;
    let variables = record.write(json!([&stored, written]), None).await?;
    record.head.pending = Some(Pending { job: record.fingerprint(), variables, entry });
    record.save().await
}

/// Completes or undoes a pending change of unknown outcome. Returns whether it was completed.
pub(crate) async fn resolve(record: &mut Record) -> NodeApiResult<bool> {
    let Some(pending) = record.head.pending.clone() else { return Ok(false) };
    // This write follows any registration that is still in the log.
    record.store.0.await_commands().await;
    record.save().await?;
    let is_registered = record.job().is_some() && !matches(&pending.job, &record.fingerprint());
    match pending.entry.filter(|_| is_registered) {
        Some(entry) => record.commit(entry).await.map(|_| true),
        None => undo(record).await.map(|()| false),
    }
}

/// Drops the pending change, and reverts those of its writes that the job does not expect.
pub(crate) async fn undo(record: &mut Record) -> NodeApiResult<()> {
    let Some(pending) = record.head.pending.take() else { return Ok(()) };
    let [before, written]: [Managed; 2] = record.load(&pending.variables)?;
    let stored = variables::read(record)?;
    let expected = record.job().as_deref().map(variables::expected).unwrap_or_default();
    for (path, items) in &written {
        if stored.get(path) == Some(items) && !expected.contains_key(&values_digest(items)) {
            variables::set(record, path, before.get(path)).await?;
        }
    }
    record.save().await
}

/// Returns the newest version that `job` runs, as a new version.
fn version_of(record: &Record, job: &Job, author: &str) -> Option<Entry> {
    let wanted = fingerprint(job);
    let entry = record.head.entries.iter().rfind(|entry| matches(&entry.job, &wanted))?;
    Some(entry.again(author, &format!("Revert to version {} with the job", entry.version.number)))
}

/// Follows a job that was reverted without [`prepare_revert`], as after a failed deployment.
async fn follow(record: &mut Record, job: &Job) -> NodeApiResult<()> {
    let Some(entry) = version_of(record, job, "stead") else { return Ok(()) };
    let stored = variables::read(record)?;
    let unmet = variables::unmet(job, &stored);
    // Otherwise the project's notices report the difference.
    let Ok(found) = variables::recover(record, unmet.clone(), &stored) else { return Ok(()) };
    for (path, items) in &found {
        variables::set(record, path, Some(items)).await?;
    }
    if !found.is_empty() && !job.stop {
        // A task may already have started with the other values.
        let (now, enforce_index) = (clock::unix_nanos(), Some(job.job_modify_index));
        let submit_time = Timestamp(now);
        let mut job = Job { stable: false, version_tag: None, submit_time, ..job.clone() };
        for group in &mut job.task_groups {
            let mut digests = group.tasks.iter().filter_map(|task| task.meta.get(DIGEST_META));
            if digests.any(|digest| unmet.contains_key(digest)) {
                group.meta.insert(RECREATED_META.to_owned(), now.to_string());
            }
        }
        let request = RegisterJob { job, enforce_index, ..RegisterJob::default() };
        record.store.0.register_job(request).await.map_err(|error| api_error(&error))?;
    }
    record.commit(entry).await.map(drop)
}

/// Restores the values of `job` before it is registered again. Once the guard is dropped, [`settle`]
/// completes or undoes the change.
pub(crate) async fn prepare_revert(
    projects: &Projects,
    job: &Job,
    author: &str,
) -> NodeApiResult<RevertGuard> {
    let (store, key) = (projects.cx.store()?, job.key());
    if store.0.state().variable(&record_key(&key)).is_none() {
        return Ok(Box::new(()));
    }
    let guard = projects.lock(&key).await;
    let mut record = settle(&store, &key).await?;
    let Some(current) = record.job().filter(|it| fingerprint(it) != fingerprint(job)) else {
        return Ok(Box::new(guard));
    };
    let entry = version_of(&record, job, author);
    if let Some((old, new)) = record.current().zip(entry.as_ref()) {
        edit::check_revert(&record.source(old)?, &record.source(new)?)?;
    }
    let (stored, unchanged) = (variables::read(&record)?, variables::expected(&current));
    let mut unmet = variables::unmet(job, &stored);
    unmet.retain(|digest, _| !unchanged.contains_key(digest));
    let found = variables::recover(&record, unmet, &stored)?;
    begin(&mut record, entry, &found).await?;
    for (path, items) in &found {
        variables::set(&record, path, Some(items)).await?;
    }
    Ok(Box::new(guard))
}

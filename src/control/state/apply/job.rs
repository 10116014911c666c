//! Applies job registration, stop and purge.

use std::sync::Arc;

use stead_model::job::JobSubmission;
use stead_model::reason::Refusal;
use stead_model::{EvalId, Evaluation, Index, Job, JobKey, JobStatus};

use super::transaction::Transaction;
use super::{evaluation, periodic, plan, scale, status, summary, version};
use crate::command::{ApplyError, FirstPlan, Reply};
use crate::tables::parent_key;

/// Enforces the expected `job_modify_index`. The error texts are Nomad's, and clients match on
/// them.
pub(super) fn check_index(
    tx: &Transaction<'_>,
    key: &JobKey,
    enforced: Option<Index>,
) -> Result<(), ApplyError> {
    let Some(enforced) = enforced else { return Ok(()) };
    let current = tx.state.job(key).map(|job| job.job_modify_index);
    let problem = match (enforced, current) {
        (0, None) => return Ok(()),
        (0, Some(_)) => "job already exists".to_owned(),
        (_, None) => "job does not exist".to_owned(),
        (enforced, Some(current)) if enforced == current => return Ok(()),
        (_, Some(current)) => {
            format!("job exists with conflicting job modify index: {current}")
        }
    };
    Err(ApplyError::Conflict(format!("{} {enforced}: {problem}", Refusal::IndexConflict)))
}

/// Rejects a second dispatch with the same idempotency token, so only one of two concurrent
/// requests succeeds.
pub(super) fn check_idempotency_token(tx: &Transaction<'_>, job: &Job) -> Result<(), ApplyError> {
    let token = &job.dispatch_idempotency_token;
    let Some(parent) = parent_key(job).filter(|_| !token.is_empty()) else { return Ok(()) };
    let is_duplicate =
        |child: &&Arc<Job>| child.dispatch_idempotency_token == *token && child.id != job.id;
    match tx.state.children(&parent).find(is_duplicate) {
        None => Ok(()),
        Some(duplicate) => Err(ApplyError::Conflict(format!(
            "job \"{}\" was dispatched with that token",
            duplicate.id
        ))),
    }
}

/// Registers `job`, creating a version only if its specification has changed. `first` is applied
/// only if the job is new.
pub(super) fn register(
    tx: &mut Transaction<'_>,
    job: &Job,
    submission: Option<&JobSubmission>,
    eval: Option<&Evaluation>,
    first: Option<&FirstPlan>,
) -> Reply {
    let key = job.key();
    let existing = tx.state.job(&key).cloned();
    let first = first.filter(|_| existing.is_none());
    let mut job = job.clone();
    scale::assign_policy_ids(&mut job);
    let current = match existing {
        Some(existing) if is_same_specification(&existing, &job) => existing,
        Some(existing) => add_version(tx, &existing, job),
        None => add(tx, job),
    };
    if current.job_modify_index == tx.index
        && let Some(submission) = submission
    {
        tx.put_submission(
            &key,
            JobSubmission {
                namespace: current.namespace.clone(),
                job_id: current.id.clone(),
                version: current.version,
                job_modify_index: tx.index,
                ..submission.clone()
            },
        );
    }
    if first.is_some_and(|first| plan::apply_first(tx, &current, first)) {
        return reply(&current, eval.map(|eval| eval.id.clone()));
    }
    reply_with(tx, &current, eval)
}

/// Stops a job by adding a stopped version. For a job that is already stopped, only creates the
/// evaluation.
pub(super) fn stop(
    tx: &mut Transaction<'_>,
    key: &JobKey,
    eval: Option<&Evaluation>,
) -> Result<Reply, ApplyError> {
    let existing = existing(tx, key)?;
    let current = if existing.stop {
        existing
    } else {
        let stopped = Job { stop: true, submit_time: tx.time, ..Job::clone(&existing) };
        add_version(tx, &existing, stopped)
    };
    Ok(reply_with(tx, &current, eval))
}

/// Purges a job. Its allocations, and the versions they reference, remain until they are
/// garbage-collected.
pub(super) fn purge(
    tx: &mut Transaction<'_>,
    key: &JobKey,
    eval: Option<&Evaluation>,
) -> Result<Reply, ApplyError> {
    let job = existing(tx, key)?;
    remove(tx, key);
    let eval_id = evaluation::put_for_job_change(tx, eval, tx.index);
    Ok(Reply::Job { job_modify_index: tx.index, version: job.version, eval_id })
}

/// Deletes a job with its summary, submissions, scaling rows and launch record.
pub(super) fn remove(tx: &mut Transaction<'_>, key: &JobKey) {
    let Some(job) = tx.remove_job(key) else { return };
    if let Some(parent) = parent_key(&job) {
        // As in Nomad, a deleted child counts as dead permanently.
        summary::move_child(tx, &parent, job.status, JobStatus::Dead);
    }
    tx.remove_summary(key);
    let versions: Vec<u64> = tx
        .state
        .submissions
        .range((key.clone(), 0)..=(key.clone(), u64::MAX))
        .map(|((_, version), _)| *version)
        .collect();
    for version in versions {
        tx.remove_submission(key, version);
    }
    scale::remove(tx, &job);
    periodic::remove(tx, key);
    version::prune(tx, key);
}

/// Adds a version after `existing`. The state machine sets the version number, indexes and status.
pub(super) fn add_version(tx: &mut Transaction<'_>, existing: &Job, job: Job) -> Arc<Job> {
    let job = Job {
        create_index: existing.create_index,
        version: existing.version.saturating_add(1),
        status: existing.status,
        status_description: existing.status_description.clone(),
        ..job
    };
    write(tx, job, Some(existing))
}

fn add(tx: &mut Transaction<'_>, job: Job) -> Arc<Job> {
    let job = Job {
        create_index: tx.index,
        version: 0,
        status: JobStatus::Pending,
        status_description: String::new(),
        ..job
    };
    if let Some(parent) = parent_key(&job) {
        summary::add_child(tx, &parent, job.status);
        periodic::record(tx, &parent, &job);
    }
    write(tx, job, None)
}

fn write(tx: &mut Transaction<'_>, job: Job, before: Option<&Job>) -> Arc<Job> {
    let submit_time = if job.submit_time.is_never() { tx.time } else { job.submit_time };
    // Stopping a job preserves its stable flag.
    let stable = job.stop && before.is_some_and(|old| old.stable);
    let job = tx.put_job(Job {
        job_modify_index: tx.index,
        submit_time,
        stable,
        version_tag: None,
        ..job
    });
    let key = job.key();
    version::prune(tx, &key);
    summary::ensure(tx, &job);
    scale::write_policies(tx, &job, before);
    job
}

fn reply_with(tx: &mut Transaction<'_>, job: &Job, eval: Option<&Evaluation>) -> Reply {
    let eval_id = evaluation::put_for_job_change(tx, eval, job.job_modify_index);
    status::refresh(tx, &job.key());
    reply(job, eval_id)
}

fn reply(job: &Job, eval_id: Option<EvalId>) -> Reply {
    Reply::Job { job_modify_index: job.job_modify_index, version: job.version, eval_id }
}

pub(super) fn existing(tx: &Transaction<'_>, key: &JobKey) -> Result<Arc<Job>, ApplyError> {
    tx.state.job(key).cloned().ok_or_else(|| ApplyError::NotFound("job not found".to_owned()))
}

/// Whether two jobs are equal, ignoring the fields set by the state machine and at submission.
pub(super) fn is_same_specification(old: &Job, new: &Job) -> bool {
    let new = Job {
        status: old.status,
        status_description: old.status_description.clone(),
        stable: old.stable,
        version: old.version,
        submit_time: old.submit_time,
        create_index: old.create_index,
        modify_index: old.modify_index,
        job_modify_index: old.job_modify_index,
        nomad_token_id: old.nomad_token_id.clone(),
        version_tag: old.version_tag.clone(),
        ..new.clone()
    };
    new == *old
}

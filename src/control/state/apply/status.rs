//! Derives a job's status from its allocations, deployments and evaluations.

use stead_model::{Job, JobKey, JobStatus, JobType};

use super::summary;
use super::transaction::Transaction;
use crate::tables::{State, parent_key};

/// Recomputes a job's status and stores it if it has changed.
pub(super) fn refresh(tx: &mut Transaction<'_>, key: &JobKey) {
    refresh_with(tx, key, History::Complete);
}

/// Like [`refresh`], after garbage collection. A job with no evaluations or allocations left is
/// then dead, not pending.
pub(super) fn refresh_after_collection(tx: &mut Transaction<'_>, key: &JobKey) {
    refresh_with(tx, key, History::Collected);
}

#[derive(Clone, Copy, PartialEq)]
enum History {
    Complete,
    Collected,
}

fn refresh_with(tx: &mut Transaction<'_>, key: &JobKey, history: History) {
    let Some(job) = tx.state.job(key).cloned() else { return };
    let status = derive(tx.state, &job, history);
    if status == job.status {
        return;
    }
    if let Some(parent) = parent_key(&job) {
        summary::move_child(tx, &parent, job.status, status);
    }
    tx.put_job(Job { status, ..Job::clone(&job) });
}

fn derive(state: &State, job: &Job, history: History) -> JobStatus {
    let key = job.key();
    if job.kind == JobType::System || job.is_parent() {
        return if job.stop { JobStatus::Dead } else { JobStatus::Running };
    }
    if state.allocs_by_job_non_terminal(&key).next().is_some()
        || state.deployments_by_job(&key).any(|deployment| deployment.is_active())
    {
        return JobStatus::Running;
    }
    let mut evals = state.evals_by_job(&key).peekable();
    let is_fresh = history == History::Complete
        && evals.peek().is_none()
        && state.allocs_by_job(&key).next().is_none();
    if is_fresh || evals.any(|eval| !eval.is_terminal()) {
        JobStatus::Pending
    } else {
        JobStatus::Dead
    }
}

//! Selects the records of failures that outlive their normal retention, so that a failure at night
//! can still be investigated days later. Their number is bounded, because a job that fails every
//! minute must not fill the state. Pure: no I/O, clock or randomness.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use stead_model::hash::HashSet;
use stead_model::job::JobType;
use stead_model::{
    AllocId, Allocation, ClientStatus, DeploymentId, DeploymentStatus, EvalId, Job, JobKey,
    JobStatus, Nanos, Timestamp,
};
use stead_state::State;
use stead_sys::sort::Order as _;

use crate::set_aside;

/// A failure is retained for this multiple of the job threshold: three days by default.
const RETENTION_FACTOR: i64 = 18;
/// Failed launches retained per periodic or parameterized job.
const MAX_LAUNCHES: usize = 10;
/// Other failed batch jobs retained per namespace.
const MAX_JOBS: usize = 100;
/// Failed allocations retained per job.
const MAX_ALLOCS: usize = 3;

/// The objects that must not be collected yet.
#[derive(Debug, Default)]
pub(super) struct RecentFailures {
    pub(super) jobs: HashSet<JobKey>,
    pub(super) allocs: HashSet<AllocId>,
    pub(super) deployments: HashSet<DeploymentId>,
    /// Evaluations that record why their job is set aside. They are retained while it is.
    pub(super) evals: HashSet<EvalId>,
}

impl RecentFailures {
    /// Finds the failures of the jobs that are not stopped. A threshold of zero retains none.
    pub(super) fn find(state: &State, job_threshold: Nanos, now: Timestamp) -> Self {
        let retention = Nanos(job_threshold.0.saturating_mul(RETENTION_FACTOR));
        let is_recent = |at: Timestamp| retention > Nanos::ZERO && now.since(at) < retention;
        let mut found = Self::default();
        let mut runs: BTreeMap<_, Vec<(Timestamp, JobKey)>> = BTreeMap::new();
        for job in state.jobs().filter(|job| !job.is_stopped()) {
            let key = job.key();
            let cause = set_aside::latest(state, &key);
            found.evals.extend(cause.map(|eval| eval.id.clone()));
            let mut failed: Vec<&Arc<Allocation>> = state
                .allocs_by_job(&key)
                .filter(|alloc| has_failed(job, alloc) && is_recent(alloc.modify_time))
                .collect();
            failed.order_by_key(|alloc| Reverse(alloc.create_index));
            found.allocs.extend(failed.iter().take(MAX_ALLOCS).map(|alloc| alloc.id.clone()));
            let deployment = state.latest_deployment(&key).filter(|deployment| {
                deployment.status == DeploymentStatus::Failed && is_recent(deployment.modify_time)
            });
            found.deployments.extend(deployment.map(|deployment| deployment.id.clone()));
            // A failure that a later attempt or version made good does not count.
            let is_final = |alloc: &&Arc<Allocation>| {
                alloc.next_allocation.is_empty() && alloc.version() == job.version
            };
            let has_run_failed = failed.iter().any(is_final)
                || cause.is_some_and(|eval| is_recent(eval.modify_time));
            let is_batch = matches!(job.kind, JobType::Batch | JobType::Sysbatch);
            if is_batch && job.status == JobStatus::Dead && has_run_failed {
                let siblings = runs.entry((&job.namespace, &job.parent_id)).or_default();
                siblings.push((ended_at(state, job), key));
            }
        }
        for ((_, parent), mut siblings) in runs {
            let max = if parent.is_empty() { MAX_JOBS } else { MAX_LAUNCHES };
            siblings.sort();
            found.jobs.extend(siblings.into_iter().rev().take(max).map(|(_, key)| key));
        }
        found
    }
}

fn has_failed(job: &Job, alloc: &Allocation) -> bool {
    matches!(alloc.client_status, ClientStatus::Failed | ClientStatus::Lost)
        && alloc.job.as_ref().is_some_and(|own| own.create_index == job.create_index)
}

/// Returns the time at which a dead job's last allocation ended, or else its submission time.
pub(super) fn ended_at(state: &State, job: &Job) -> Timestamp {
    let ends = state.allocs_by_job(&job.key()).map(|alloc| alloc.modify_time);
    ends.fold(job.submit_time, Ord::max)
}

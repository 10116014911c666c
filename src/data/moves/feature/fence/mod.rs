//! The fencing lease of jobs with automatic failover.
//!
//! [`stead_operation::fencing`] has the rules, and [`stead_client::fence`] applies the deadlines.
//! Renewals write nothing to the replicated state. Only a revocation does.

mod leader;
mod node;

use serde::{Deserialize, Serialize};
use stead_model::{AllocId, Allocation, JobKey, project};

pub(crate) use self::leader::{
    Grantor, explain, has_flag, is_fenced, is_lost, note_cold_start, reinstate, renew,
    revoke_and_wait, wait,
};
pub(crate) use self::node::{keep_leases, leave};

/// One element of a node's request. The response has a grant for each, in the same order.
#[derive(Debug, Serialize, Deserialize)]
struct Holder {
    alloc: AllocId,
    /// The leader may have garbage-collected the allocation.
    jobs: Vec<JobKey>,
}

/// Returns the job of an allocation, and the job that it is a run of.
fn jobs_of(alloc: &Allocation) -> Vec<JobKey> {
    let parent = alloc.job.as_deref().map(|job| match job.id.split_once(project::ONE_OFF_INFIX) {
        Some((name, _)) if project::is_one_off(job) => name,
        _ => job.parent_id.as_str(),
    });
    let parent =
        parent.filter(|id| !id.is_empty()).map(|id| JobKey::new(alloc.namespace.as_str(), id));
    parent.into_iter().chain([alloc.job_key()]).collect()
}

//! Finds the jobs that a snapshot would separate from data that has moved since it was saved.
//!
//! A restore keeps the current volume claims, but returns to the snapshot's jobs and allocations.

use stead_model::volume_claim::{VolumeClaim, VolumeClaims};
use stead_model::{Job, JobKey, connect};
use stead_scheduler::constraint::ConstraintCache;
use stead_state::State;

use crate::endpoint::volume_claims::current;
use crate::lease::Lease;
use crate::{Server, ServerError};

/// Refuses a snapshot that would return a job to a node which its data has left.
pub(crate) fn check(server: &Server, snapshot: &State) -> Result<(), ServerError> {
    let state = server.state();
    let mut moved = Vec::new();
    for job in snapshot.jobs().filter(|job| job.parent_id.is_empty()) {
        let key = job.key();
        let is_left_behind = |claim: &VolumeClaim| {
            !claim.node_id.is_empty()
                && may_have_moved(snapshot, &key, claim)
                && (returns(&state, snapshot, &key, claim) || is_excluded(&state, job, claim))
        };
        if let Some(claim) = server.volume_claims(&key).into_iter().find(is_left_behind) {
            moved.push(format!("{key} (now on {})", claim.node_name));
        }
    }
    if moved.is_empty() {
        return Ok(());
    }
    Err(ServerError::Conflict(format!(
        "nothing was restored, because these jobs would return to a node that their data has \
         left: {}; hint: use a newer snapshot, or first move them back with `stead job move`; if \
         their current data is lost, run `stead job release-volumes -namespace NAMESPACE JOB`",
        moved.join(", ")
    )))
}

/// Returns the claims of `snapshot` for the same instance and volume as `claim`.
fn saved_claims(snapshot: &State, job: &JobKey, claim: &VolumeClaim) -> Vec<VolumeClaim> {
    let (_, VolumeClaims { mut claims }, _) = current(snapshot, job);
    claims.retain(|it| {
        (&it.volume, &it.group, it.instance) == (&claim.volume, &claim.group, claim.instance)
            && !it.released
    });
    claims
}

/// Data in a bind mount has no claim before its first move.
fn may_have_moved(snapshot: &State, job: &JobKey, claim: &VolumeClaim) -> bool {
    let saved = saved_claims(snapshot, job, claim);
    saved.iter().any(|it| it.node_id != claim.node_id)
        || (saved.is_empty() && claim.volume == VolumeClaim::MOVED)
}

/// Whether the snapshot resumes an operation on the job, or runs the instance on another node that
/// is still in the cluster. The allocations of any other node are lost, and follow the claim.
fn returns(state: &State, snapshot: &State, job: &JobKey, claim: &VolumeClaim) -> bool {
    let runs = snapshot.children(job).map(|child| child.key());
    let jobs: Vec<JobKey> = runs.chain([job.clone()]).collect();
    let mut allocs = jobs.iter().flat_map(|it| snapshot.allocs_by_job_non_terminal(it));
    Lease::of_job(snapshot, job).is_some()
        || allocs.any(|it| {
            it.task_group == claim.group
                && it.index() == Some(claim.instance)
                && it.node_id != claim.node_id
                && state.node(&it.node_id).is_some()
        })
}

/// Whether the constraints of `job` exclude the node with its data.
fn is_excluded(state: &State, job: &Job, claim: &VolumeClaim) -> bool {
    let (Some(node), Some(group)) = (state.node(&claim.node_id), job.group(&claim.group)) else {
        return false;
    };
    let mut cache = ConstraintCache::default();
    connect::constraints(job, group).any(|constraint| !cache.meets(node, constraint))
}

//! Lists and releases the host volume claims of a job, and checks a snapshot against them.

use stead_model::volume_claim::{VolumeClaim, VolumeClaims};
use stead_model::{EvalTrigger, Index, JobKey};
use stead_state::volume_claims::{VOLUME_CLAIMS_TABLE, volume_claims_key};
use stead_state::{Operation, State};

use super::new_eval;
use crate::{Server, ServerError, now};

/// Returns the job that owns the claims of `key`, the claims as the scheduler sees them, and the
/// index of their row. The job may have been purged.
fn current(state: &State, key: &JobKey) -> (JobKey, VolumeClaims, Index) {
    let owner = state.job(key).map_or_else(|| key.clone(), |job| VolumeClaims::owner(job));
    let (mut claims, index) = state.volume_claims(&owner);
    let children = state.children(&owner).flat_map(|child| state.allocs_by_job(&child.key()));
    for alloc in state.allocs_by_job(&owner).chain(children) {
        if let Some(node) = state.node(&alloc.node_id) {
            claims.record(alloc, node);
        }
    }
    (owner, claims, index)
}

fn is_binding(state: &State, job: &JobKey, claim: &VolumeClaim) -> bool {
    let exists = |id: &str| state.host_volume(&job.namespace, id).is_some();
    claim.is_binding(state.node(&claim.node_id).map(AsRef::as_ref), exists)
}

/// Whether `snapshot` has the instance of `claim` on another node.
fn is_elsewhere(snapshot: &State, job: &JobKey, claim: &VolumeClaim) -> bool {
    let (_, VolumeClaims { claims }, _) = current(snapshot, job);
    let claimed = claims.iter().filter(|it| {
        (&it.volume, &it.group, it.instance) == (&claim.volume, &claim.group, claim.instance)
            && !it.released
    });
    // Data in a bind mount has no claim before its first move.
    let placed = snapshot.allocs_by_job_non_terminal(job).filter(|it| {
        claim.volume == VolumeClaim::MOVED
            && it.task_group == claim.group
            && it.index() == Some(claim.instance)
    });
    let mut nodes = claimed.map(|it| &it.node_id).chain(placed.map(|it| &it.node_id));
    nodes.any(|node| *node != claim.node_id)
}

impl Server {
    /// Refuses a snapshot that would return a job to a node which its data has left.
    pub(crate) fn check_snapshot_claims(&self, snapshot: &State) -> Result<(), ServerError> {
        let mut moved = Vec::new();
        for job in snapshot.jobs().filter(|job| job.parent_id.is_empty()) {
            let key = job.key();
            let mut claims = self.volume_claims(&key).into_iter();
            if let Some(claim) =
                claims.find(|it| !it.node_id.is_empty() && is_elsewhere(snapshot, &key, it))
            {
                moved.push(format!("{key} (now on {})", claim.node_name));
            }
        }
        if moved.is_empty() {
            return Ok(());
        }
        Err(ServerError::Conflict(format!(
            "nothing was restored, because these jobs would return to a node that their data has \
             left: {}; hint: use a newer snapshot, or first move them back with `stead job move`; \
             to restore without their current data, first run `stead job release-volumes` for each",
            moved.join(", ")
        )))
    }

    /// Returns the claims that restrict the placement of a job.
    pub fn volume_claims(&self, key: &JobKey) -> Vec<VolumeClaim> {
        let state = self.state();
        let (_, VolumeClaims { mut claims }, _) = current(&state, key);
        claims.retain(|claim| is_binding(&state, key, claim));
        claims
    }

    /// Releases the selected claims and evaluates the job. Returns the released claims and the index
    /// of the change.
    pub async fn release_volume_claims(
        &self,
        key: &JobKey,
        is_selected: impl Fn(&VolumeClaim) -> bool,
    ) -> Result<(Vec<VolumeClaim>, Index), ServerError> {
        let state = self.state();
        let (owner, mut claims, row_index) = current(&state, key);
        let _ticket = self.check_job_lease(&owner)?;
        let mut released = Vec::new();
        for claim in &mut claims.claims {
            if is_binding(&state, key, claim) && is_selected(claim) {
                claim.released = true;
                released.push(claim.clone());
            }
        }
        if released.is_empty() {
            return Ok((released, state.index()));
        }
        let row = serde_json::to_value(&claims)
            .map_err(|error| ServerError::Invalid(error.to_string()))?;
        let row_key = volume_claims_key(&owner);
        let index = self.put_row(VOLUME_CLAIMS_TABLE, &row_key, row, Some(row_index)).await?;
        let state = self.state();
        let jobs = state.job(&owner).into_iter().chain(state.children(&owner));
        let evals: Vec<_> = jobs
            .filter(|job| state.evals_by_job(&job.key()).any(|eval| !eval.is_terminal()))
            .map(|job| new_eval(job, EvalTrigger::JobRegister, now()))
            .collect();
        if !evals.is_empty() {
            self.propose(Operation::UpsertEvals(evals)).await?;
        }
        Ok((released, index))
    }
}

//! Lists and releases the host volume claims of a job.

use stead_model::volume_claim::{VolumeClaim, VolumeClaims};
use stead_model::{EvalTrigger, Index, JobKey};
use stead_state::volume_claims::{VOLUME_CLAIMS_TABLE, volume_claims_key};
use stead_state::{Operation, State};

use super::new_eval;
use crate::{Server, ServerError, now};

/// Returns the job that owns the claims of `key`, the claims as the scheduler sees them, and the
/// index of their row. The job may have been purged.
pub(crate) fn current(state: &State, key: &JobKey) -> (JobKey, VolumeClaims, Index) {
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

impl Server {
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

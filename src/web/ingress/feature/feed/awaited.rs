//! Finds the jobs that an operation has taken down for a moment. Their requests wait meanwhile.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use stead_model::container::HELD;
use stead_model::{Allocation, EvalStatus, JobKey};
use stead_server::lease::Lease;
use stead_state::State;

/// The kinds of the leases that stop their jobs only briefly.
const AWAITED_KINDS: [&str; 4] = ["move", "failover", "image update", "change"];

pub(super) fn jobs(state: &State) -> BTreeSet<JobKey> {
    let mut leases = Lease::all(state);
    leases.retain(|it| AWAITED_KINDS.contains(&it.kind.as_str()) && !it.is_stuck);
    // A change has no lease while its new version starts.
    let held = state.allocs().filter(|it| it.desired_description == HELD);
    let starting = held.filter(|it| awaits_successor(state, it)).map(|it| it.job_key());
    leases.into_iter().flat_map(|lease| lease.jobs).chain(starting).collect()
}

/// Whether the first successor of `old` is about to be placed, or has neither a verdict nor a restart.
fn awaits_successor(state: &State, old: &Allocation) -> bool {
    let key = old.job_key();
    let namesakes = state.allocs_by_job(&key).filter(|it| it.name == old.name);
    let later = namesakes.filter(|it| it.create_index > old.create_index);
    let Some(new) = later.min_by_key(|it| it.create_index) else {
        let mut evals = state.evals_by_job(&key);
        return evals.any(|it| it.status == EvalStatus::Pending && it.wait_until.is_never());
    };
    !new.is_terminal()
        && state.deployment(&new.deployment_id).is_some_and(|it| it.is_active())
        && new.deployment_status.as_ref().is_none_or(|it| it.healthy.is_none())
        && new.task_states.values().all(|task| task.restarts == 0)
}

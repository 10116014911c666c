//! Judges a deployed change, and notices that another command has taken its job over.

use std::time::Duration;

use futures::future::try_join_all;
use stead_feature::{Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::{ClientStatus, DeploymentStatus, Job, Nanos, container, sleep};
use stead_operation::Lease;
use stead_operation::feature::jobs::{Groups, topics};
use stead_state::State;
use stead_state::records::RECORD_TOPIC;
use stead_sys::error::ErrorKind;

use crate::Changes;
use crate::journal::{Journal, Scope};

/// Longest observation of the previous version, which has worked before.
const VERIFY_TIME: Nanos = Nanos::from_secs(3);

/// Whether the job's own `auto_revert` has replaced the deployed version.
fn is_reverted(state: &State, scope: &Scope) -> bool {
    let (key, Some((created, version))) = (scope.key(), scope.deployed) else { return false };
    let mut failed =
        state.deployments_by_job(&key).filter(|it| it.status == DeploymentStatus::Failed);
    state.job(&key).is_some_and(|job| !job.stop && job.version == version + 1)
        && failed.any(|it| {
            (it.job_create_index, it.job_version) == (created, version)
                && it.task_groups.values().any(|it| it.auto_revert)
        })
}

/// Whether a command or an operation has changed or stopped a deployed job. A rollback would undo
/// that too.
pub(crate) fn is_superseded(state: &State, journal: &Journal) -> bool {
    journal.scopes.iter().any(|scope| {
        let key = scope.key();
        let new = state
            .allocs_by_job_non_terminal(&key)
            .filter(|it| Some(it.create_index) > journal.begun_at);
        let is_held = new
            .flat_map(|it| it.task_states.values())
            .any(|it| container::is_held_down(it) && !it.started_at.is_never());
        let is_own = state.job(&key).map(|job| (job.create_index, job.version)) == scope.deployed;
        (scope.deployed.is_some() && (is_held || !(is_own || is_reverted(state, scope))))
            || Lease::of_job(state, &key).is_some_and(|it| it.id != journal.progress.id)
    })
}

/// Whether the operator holds every container of a task, so that no new image could be verified.
pub fn is_held(store: &Store, job: &Job, group: &str, task: &str) -> bool {
    let (state, key) = (store.0.state(), job.key());
    let own = state.allocs_by_job_non_terminal(&key).filter(|it| it.task_group == group);
    let tasks: Vec<_> = own.filter_map(|alloc| alloc.task_states.get(task)).collect();
    !tasks.is_empty()
        && tasks.iter().all(|task| !task.paused.is_empty() && !sleep::is_task_sleeping(task))
}

/// Waits for the verdict on the new version, or until it is superseded.
pub(crate) async fn judge(cx: &Changes, store: &Store, journal: &Journal) -> NodeApiResult<()> {
    let mut verdicts = Vec::new();
    for scope in &journal.scopes {
        verdicts.push(async move {
            let groups = Groups { job: scope.key(), names: scope.judged.clone() };
            groups
                .await_verdict(cx, store, journal.begun_at.unwrap_or_default(), journal.observe)
                .await
        });
    }
    let watched: Vec<_> =
        journal.scopes.iter().flat_map(|it| topics(&it.key())).chain([RECORD_TOPIC]).collect();
    let ended = store.wait_for(&watched, Duration::MAX, |state| {
        (is_superseded(state, journal) || journal.scopes.iter().any(|it| is_reverted(state, it)))
            .then_some(())
    });
    tokio::select! {
        biased;
        _ = ended => Err(fail(ErrorKind::Internal, "the deployment failed")),
        verdict = try_join_all(verdicts) => verdict.map(drop),
    }
}

/// Waits until the previous version works again.
pub(crate) async fn verify(cx: &Changes, store: &Store, journal: &Journal) -> NodeApiResult<()> {
    for scope in &journal.scopes {
        if store.0.state().job(&scope.key()).is_some_and(|job| !job.stop) {
            let groups = Groups { job: scope.key(), names: &scope.renewed | &scope.halted };
            let observe = Some(journal.observe.min(VERIFY_TIME));
            groups
                .await_healthy(cx, store, journal.returned_at.unwrap_or_default(), observe)
                .await?;
        }
    }
    Ok(())
}

/// Whether new code may have started. Its groups must have exited.
pub(crate) fn has_run(state: &State, journal: &Journal) -> bool {
    journal.scopes.iter().any(|scope| {
        let key = scope.key();
        let new: Vec<_> = state
            .allocs_by_job(&key)
            .filter(|it| {
                Some(it.create_index) > journal.begun_at && scope.renewed.contains(&it.task_group)
            })
            .collect();
        // Garbage collection may have removed them.
        (new.is_empty() && scope.deployed.is_some())
            || new.iter().any(|it| {
                it.client_status == ClientStatus::Lost
                    || it.task_states.values().any(|task| !task.started_at.is_never())
            })
    })
}

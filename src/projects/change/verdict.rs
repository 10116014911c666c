//! Judges a deployed change, and notices that another command has taken its job over.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::try_join_all;
use stead_feature::{Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::allocation::TaskPhase;
use stead_model::fault::STEADY_TIME;
use stead_model::{
    Allocation, ClientStatus, DeploymentStatus, Job, JobStatus, Nanos, container, project, sleep,
};
use stead_operation::Lease;
use stead_operation::feature::jobs::{Groups, topics};
use stead_plan::clients;
use stead_state::records::RECORD_TOPIC;
use stead_state::{State, Table, Topic};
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
            let since = journal.begun_at.unwrap_or_default();
            groups.await_verdict_within(cx, store, since, journal.observe, journal.grace).await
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

/// Waits until the previous version works again, or until another command has changed its job.
pub(crate) async fn verify(cx: &Changes, store: &Store, journal: &Journal) -> NodeApiResult<()> {
    let indexes = |state: &State| -> Vec<_> {
        journal
            .scopes
            .iter()
            .map(|it| state.job(&it.key()).map(|job| job.job_modify_index))
            .collect()
    };
    let (before, watched) = (indexes(&store.0.state()), [Topic::Table(Table::Jobs)]);
    let replaced =
        store.wait_for(&watched, Duration::MAX, |it| (indexes(it) != before).then_some(()));
    tokio::select! {
        biased;
        _ = replaced => Ok(()),
        verdict = Box::pin(await_previous(cx, store, journal)) => verdict,
    }
}

async fn await_previous(cx: &Changes, store: &Store, journal: &Journal) -> NodeApiResult<()> {
    let (since, observe) =
        (journal.returned_at.unwrap_or_default(), journal.observe.min(VERIFY_TIME));
    for scope in &journal.scopes {
        if store.0.state().job(&scope.key()).is_some_and(|job| !job.stop) {
            let names = &(&scope.renewed | &scope.halted) - &scope.broken;
            let mut groups = Groups { job: scope.key(), names };
            // No service has run on the data that the failed version has written.
            if journal.stay.is_some() {
                groups.names.extend(scope.working.clone());
                groups.await_verdict(cx, store, since, observe.max(STEADY_TIME)).await?;
            } else {
                groups.await_healthy(cx, store, since, Some(observe)).await?;
            }
        }
    }
    Ok(())
}

/// Returns the allocations that the change has created.
fn new_allocs<'a>(state: &'a State, journal: &'a Journal, scope: &Scope) -> Vec<&'a Allocation> {
    let all = state.allocs_by_job(&scope.key()).map(AsRef::as_ref).collect::<Vec<&Allocation>>();
    all.into_iter().filter(|it| Some(it.create_index) > journal.begun_at).collect()
}

/// Whether clients could reach a service of the new version that works, or a periodic job with data has
/// run since the snapshot.
pub(crate) fn has_served(state: &State, journal: &Journal) -> bool {
    journal.scopes.iter().any(|scope| {
        let mut new = new_allocs(state, journal, scope).into_iter();
        let key = scope.key();
        let mut runs = state.children(&key).filter(|it| !project::is_one_off(it));
        let is_recent =
            |it: &Job| it.status != JobStatus::Dead || Some(it.modify_index) > journal.begun_at;
        new.any(|it| {
            scope.entrances.contains(&it.task_group)
                && clients::may_have_served(it, &scope.own_databases)
        }) || (!scope.paths.is_empty() && runs.any(|it| is_recent(it)))
    })
}

/// Returns the groups of a job in which new code has started.
pub(crate) fn started(state: &State, journal: &Journal, scope: &Scope) -> BTreeSet<String> {
    let new = new_allocs(state, journal, scope).into_iter();
    let started = new.filter(|it| it.task_states.values().any(|it| !it.started_at.is_never()));
    started.map(|it| it.task_group.clone()).collect()
}

/// Whether new code has failed only its health check, as it does during a long migration.
pub(crate) fn is_slow(state: &State, journal: &Journal) -> bool {
    journal.scopes.iter().flat_map(|scope| new_allocs(state, journal, scope)).any(|alloc| {
        alloc.deployment_status.as_ref().is_some_and(|it| it.healthy == Some(false))
            && alloc.job.as_deref().is_some_and(project::is_project)
            && alloc
                .task_states
                .values()
                .all(|it| it.state == TaskPhase::Running && it.restarts == 0)
    })
}

/// Whether new code may have started. Its groups must have exited.
pub(crate) fn has_run(state: &State, journal: &Journal) -> bool {
    journal.scopes.iter().any(|scope| {
        let mut new = new_allocs(state, journal, scope);
        new.retain(|it| scope.renewed.contains(&it.task_group));
        // Garbage collection may have removed them.
        (new.is_empty() && scope.deployed.is_some())
            || new.iter().any(|it| {
                it.client_status == ClientStatus::Lost
                    || it.task_states.values().any(|task| !task.started_at.is_never())
            })
    })
}

//! Waits for the health of the changed jobs, and logs the causes of a failure.

use std::time::Duration;

use futures::future::try_join_all;
use stead_api_client::v1;
use stead_feature::{Context, Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::allocation::TaskPhase;
use stead_model::fault::is_crash_loop;
use stead_model::{ClientStatus, Index, JobKey, Nanos, sleep};
use stead_operation::feature::jobs::{Groups, topics};
use stead_state::State;
use stead_sys::error::ErrorKind;

use super::is_stopped;
use super::run::Run;

/// Time for which the tasks must keep running after the job's own deployment.
const OBSERVATION: Nanos = Nanos::from_secs(3);
/// Time in which a crash loop may end, as when a service waits for its database.
const CRASH_LOOP_TIME: Duration = Duration::from_secs(15);
const LOG_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_EXPLAINED_TASKS: usize = 4;

pub(super) async fn await_healthy(
    cx: &Context,
    store: &Store,
    key: &JobKey,
    since: Index,
) -> NodeApiResult<()> {
    observe(cx, store, key, since, false).await
}

/// `is_update` means that the job is a project with a previous commit to return to.
async fn observe(
    cx: &Context,
    store: &Store,
    key: &JobKey,
    since: Index,
    is_update: bool,
) -> NodeApiResult<()> {
    let groups = Groups::all(key);
    let healthy = tokio::select! {
        healthy = groups.await_healthy(cx, store, since, Some(OBSERVATION)) => healthy,
        Some(task) = crash_loop(store, key, since, is_update) => Err(fail(ErrorKind::Internal, format!("{task} keeps crashing"))),
    };
    healthy.map_err(|error| fail(error.kind, format!("{} is not healthy: {error}", key.id)))
}

/// Returns a new task that stays in a crash loop. With `restart: always`, it would be unhealthy only
/// at its deadline.
async fn crash_loop(store: &Store, key: &JobKey, since: Index, is_update: bool) -> Option<String> {
    let looping = |state: &State| {
        let new = state.allocs_by_job_non_terminal(key).filter(|it| it.create_index > since);
        new.flat_map(|it| &it.task_states).find_map(|(name, task)| {
            let crashes = usize::try_from(task.restarts).unwrap_or(usize::MAX);
            (task.state == TaskPhase::Pending && is_crash_loop(crashes, task.restarts))
                .then(|| name.clone())
        })
    };
    let task = store.wait_for(&topics(key), Duration::MAX, looping).await?;
    if is_update && !may_await_peer(&store.0.state(), key, since, &task) {
        return Some(task);
    }
    tokio::time::sleep(CRASH_LOOP_TIME).await;
    store.wait_for(&topics(key), Duration::MAX, looping).await
}

/// Returns whether another service of the project is new or not running, so that `task` may only be
/// crashing until that one is ready.
fn may_await_peer(state: &State, key: &JobKey, since: Index, task: &str) -> bool {
    state.allocs_by_job_non_terminal(key).any(|alloc| {
        let has_peer = alloc.group().is_some_and(|it| it.tasks.iter().any(|it| it.name != task));
        let may_have_slept = alloc.job.as_deref().and_then(sleep::Settings::of).is_some();
        has_peer
            && (may_have_slept
                || alloc.create_index > since
                || alloc.client_status != ClientStatus::Running)
    })
}

/// Waits while the owner has stopped the project. Returns whether it was stopped.
pub(super) async fn await_start(run: &mut Run<'_>) -> bool {
    let key = run.record.project_key();
    let may_continue =
        |state: &State| (state.job(&key).is_none() || !is_stopped(state, &key)).then_some(());
    if may_continue(&run.store.0.state()).is_some() {
        return false;
    }
    run.log("The project is stopped. The deployment continues when it is started.").await;
    run.store.wait_for(&topics(&key), Duration::MAX, may_continue).await;
    true
}

pub(super) async fn verify(run: &mut Run<'_>) -> NodeApiResult<()> {
    let keys: Vec<JobKey> = run.journal.jobs.keys().map(|id| run.record.job_key(id)).collect();
    run.log("Waiting until the services are healthy").await;
    let is_update = run.journal.project_version.is_some_and(|it| it > 0);
    let waits: Vec<_> = keys
        .iter()
        .map(|key| observe(run.git, run.store, key, run.journal.since, is_update))
        .collect();
    let result = try_join_all(waits).await;
    let is_leased =
        keys.iter().any(|key| stead_operation::Lease::of_job(&run.store.0.state(), key).is_some());
    run.await_leases(&keys).await;
    if super::project::is_replaced(run)? {
        return Err(fail(ErrorKind::Conflict, "a restore has replaced the commit"));
    }
    // A job that an operation has scaled to zero counts as healthy.
    let error = match result {
        Ok(_) if !is_leased => return Ok(()),
        Ok(_) => return Err(fail(ErrorKind::Unavailable, "the services were changed meanwhile")),
        Err(error) => error,
    };
    if is_leased || (run.journal.project_version.is_some() && await_start(run).await) {
        return Err(fail(ErrorKind::Unavailable, "the services were stopped meanwhile"));
    }
    for (alloc, task, events) in suspects(&run.store.0.state(), &keys, run.journal.since) {
        run.output(&events).await;
        for stream in ["stdout", "stderr"] {
            let tail = tokio::time::timeout(LOG_TIMEOUT, tail(run, &alloc, &task, stream)).await;
            for line in tail.ok().and_then(Result::ok).unwrap_or_default().lines() {
                run.output(&format!("{task} | {line}")).await;
            }
        }
    }
    Err(error)
}

/// Returns the allocation, the name and the last events of the new tasks that are not healthy.
fn suspects(state: &State, keys: &[JobKey], since: Index) -> Vec<(String, String, String)> {
    let mut found = Vec::new();
    for alloc in keys.iter().flat_map(|key| state.allocs_by_job(key)) {
        let is_healthy =
            alloc.deployment_status.as_ref().is_some_and(|it| it.healthy == Some(true));
        for (name, task) in &alloc.task_states {
            if alloc.create_index > since && (!is_healthy || task.failed || task.restarts > 0) {
                let last = task.events.iter().skip(task.events.len().saturating_sub(4));
                let events: Vec<_> =
                    last.map(|it| format!("{name}: {}", it.display_message)).collect();
                found.push((alloc.id.to_string(), name.clone(), events.join("\n")));
            }
        }
    }
    found.truncate(MAX_EXPLAINED_TASKS);
    found
}

async fn tail(run: &Run<'_>, alloc: &str, task: &str, stream: &str) -> NodeApiResult<String> {
    let end = [("origin", "end"), ("offset", "1500"), ("plain", "true")];
    let call = v1::logs(alloc).with("task", task).with("type", stream).query(&end);
    let bytes = run.api()?.bytes(call).await?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

//! Stops the instances of a move, starts them again, and observes their health.

use std::sync::Arc;
use std::time::Duration;

use stead_feature::{Store, api_error, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::job::JobSubmission;
use stead_model::volume_use::VolumeUse;
use stead_model::{
    AllocId, Allocation, ClientStatus, Index, Job, JobStatus, JobType, Timestamp, project,
};
use stead_server::{ForceReschedule, RegisterJob, ServerError};
use stead_state::{State, Table, Topic};
use stead_sys::error::ErrorKind;

use super::claims::{self, Placement};
use super::constraints;
use super::users::allocs_of;
use crate::feature::journal::{Instance, Item, Journal};

const STOP_TIMEOUT: Duration = Duration::from_mins(15);
const BATCH_TIMEOUT: Duration = Duration::from_hours(1);
const HEALTH_TIMEOUT: Duration = Duration::from_mins(15);
/// Attempts to write claims that allocations change at the same time.
const CLAIM_ATTEMPTS: usize = 5;

fn allocs<'a>(state: &'a State, instance: &Instance) -> Vec<&'a Arc<Allocation>> {
    let mut all = allocs_of(state, &instance.job);
    all.retain(|it| {
        it.task_group == instance.group && it.index().unwrap_or_default() == instance.index
    });
    all
}

/// Returns the allocations of the move's instances that have not ended on the source.
pub(super) fn on_source<'a>(state: &'a State, journal: &Journal) -> Vec<&'a Arc<Allocation>> {
    let all = journal.instances.iter().flat_map(|instance| allocs(state, instance));
    all.filter(|alloc| alloc.node_id == journal.source && !alloc.is_client_terminal()).collect()
}

/// Returns the allocations that were placed on the source during the move, up to the index `until`.
/// Their tasks may be waiting to start on the old copy of a volume.
pub(super) fn latecomers<'a>(
    state: &'a State,
    journal: &Journal,
    until: Index,
) -> Vec<&'a Arc<Allocation>> {
    let is_late = |alloc: &&Arc<Allocation>| {
        let is_moved = |used: &VolumeUse| {
            let mut volumes = journal.items.iter().filter_map(Item::volume);
            volumes.any(|volume| volume.namespace == alloc.namespace && used.selects(volume))
        };
        (journal.planned_index..=until).contains(&alloc.create_index)
            && !alloc.is_client_terminal()
            && VolumeUse::of_alloc(alloc).iter().any(is_moved)
    };
    state.allocs_by_node(&journal.source).filter(is_late).collect()
}

/// Waits until `find` has a result, or returns `None` after `timeout`.
async fn wait<T>(
    store: &Store,
    timeout: Duration,
    find: impl Fn(&State) -> Option<T> + Send + Sync,
) -> Option<T> {
    let tables = [Table::Jobs, Table::Allocs, Table::Deployments];
    store.wait_for(&tables.map(Topic::Table), timeout, find).await
}

/// Writes the claims for `placement`, and evaluates the jobs if they can be placed.
pub(crate) async fn place(
    store: &Store,
    journal: &Journal,
    placement: Placement,
) -> NodeApiResult<()> {
    for attempt in 1..=CLAIM_ATTEMPTS {
        let changes = claims::changes(&store.0.state(), journal, placement);
        let proposals: Vec<_> = changes.into_iter().map(|change| store.0.propose(change)).collect();
        match futures::future::try_join_all(proposals).await {
            Ok(_) => break,
            Err(ServerError::Conflict(_)) if attempt < CLAIM_ATTEMPTS => {}
            Err(error) => return Err(api_error(&error)),
        }
    }
    if placement == Placement::Nowhere {
        return Ok(());
    }
    let (state, mut keys) = (store.0.state(), Vec::new());
    for key in journal.jobs() {
        let jobs = state.job(&key).into_iter().chain(state.children(&key));
        let is_waiting = |job: &&Arc<Job>| {
            !job.is_parent()
                && !job.stop
                && (job.kind == JobType::Service || job.status != JobStatus::Dead)
        };
        keys.extend(jobs.filter(is_waiting).map(|job| job.key()));
    }
    for key in keys {
        match store.0.evaluate_job(&key, ForceReschedule::Leave).await {
            Ok(_) | Err(ServerError::NotFound(_)) => {}
            Err(error) => return Err(api_error(&error)),
        }
    }
    Ok(())
}

/// Returns whether an instance of a batch job runs on the source.
pub(super) fn has_batch_runs(state: &State, journal: &Journal) -> bool {
    let is_batch =
        |alloc: &&Arc<Allocation>| alloc.job.as_ref().is_some_and(|it| it.kind == JobType::Batch);
    on_source(state, journal).iter().any(is_batch)
}

pub(super) async fn await_batch_runs(store: &Store, journal: &Journal) -> NodeApiResult<()> {
    let ended = wait(store, BATCH_TIMEOUT, |state| (!has_batch_runs(state, journal)).then_some(()));
    let text = "a batch job that uses the data did not complete within an hour; hint: stop it";
    ended.await.ok_or_else(|| fail(ErrorKind::Conflict, text))
}

/// Stops the allocations that `select` returns, and waits until their tasks have exited.
pub(crate) async fn stop(
    store: &Store,
    select: impl Fn(&State) -> Vec<&Arc<Allocation>> + Send + Sync,
) -> NodeApiResult<()> {
    // Returns the allocations that still need a request, or none once all have ended.
    let next = |state: &State| {
        let live = select(state);
        let unasked = live
            .iter()
            .filter(|it| !it.is_server_terminal() && !it.desired_transition.should_migrate());
        let ids: Vec<AllocId> = unasked.map(|alloc| alloc.id.clone()).collect();
        (live.is_empty() || !ids.is_empty()).then_some(ids)
    };
    loop {
        let ids = wait(store, STOP_TIMEOUT, next).await;
        let late = || fail(ErrorKind::Unavailable, "the jobs did not stop within 15 minutes");
        let ids = ids.ok_or_else(late)?;
        if ids.is_empty() {
            return Ok(());
        }
        let requests: Vec<_> = ids.iter().map(|id| store.0.stop_alloc(id, false)).collect();
        futures::future::try_join_all(requests).await.map_err(|error| api_error(&error))?;
    }
}

/// Registers the jobs whose constraints name the source again, with the destination.
pub(super) async fn rewrite_constraints(store: &Store, journal: &Journal) -> NodeApiResult<()> {
    for key in journal.jobs() {
        let state = store.0.state();
        let Some(job) = state.job(&key) else { continue };
        let Some(new) = constraints::rewrite(job, &journal.substitutions) else { continue };
        // The text of a project was generated, and has the node's ID only in the constraint.
        let submission =
            state.job_submission(&key, job.version).filter(|_| project::is_project(job));
        let submission = submission.map(|old| JobSubmission {
            source: old.source.replace(journal.source.as_str(), journal.target.as_str()),
            ..JobSubmission::clone(old)
        });
        let request = RegisterJob {
            job: Job { submit_time: Timestamp::NEVER, ..new },
            submission,
            enforce_index: Some(job.job_modify_index),
            ..RegisterJob::default()
        };
        store.0.register_job(request).await.map_err(|error| api_error(&error))?;
    }
    Ok(())
}

/// The progress of an instance on the destination, from the worst to the best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Health {
    Failed,
    Pending,
    Running,
    Healthy,
}

fn health(state: &State, journal: &Journal, instance: &Instance) -> Health {
    let group =
        state.job(&instance.job).filter(|job| !job.stop).and_then(|it| it.group(&instance.group));
    let is_wanted = |count: i64| instance.should_run && count > instance.index.cast_signed();
    let Some(group) = group.filter(|group| is_wanted(group.count)) else { return Health::Healthy };
    let new = allocs(state, instance).into_iter().filter(|alloc| {
        alloc.node_id == journal.target && alloc.create_index > journal.planned_index
    });
    let Some(alloc) = new.max_by_key(|alloc| alloc.create_index) else { return Health::Pending };
    let verdict = alloc.deployment_status.as_ref().and_then(|status| status.healthy);
    let is_assessed = if alloc.deployment_id.is_empty() {
        group.migrate.is_some()
    } else {
        group.update.as_ref().is_some_and(|update| update.health_check != "manual")
    };
    let is_deploying = state.deployment(&alloc.deployment_id).is_some_and(|it| it.is_active());
    match (alloc.client_status, verdict) {
        (ClientStatus::Failed | ClientStatus::Lost, _) | (_, Some(false)) => Health::Failed,
        (ClientStatus::Complete, _) if project::has_completed(alloc) => Health::Healthy,
        (ClientStatus::Running, _) if !is_assessed => Health::Healthy,
        (ClientStatus::Running, Some(true)) if !is_deploying => Health::Healthy,
        (ClientStatus::Running, _) => Health::Running,
        _ => Health::Pending,
    }
}

async fn reach(store: &Store, journal: &Journal, wanted: Health) -> Result<(), String> {
    let worst = |state: &State| {
        let all =
            journal.instances.iter().map(|it| (health(state, journal, it), Arc::clone(&it.job.id)));
        all.min().unwrap_or_else(|| (Health::Healthy, "".into()))
    };
    let is_decided =
        |(health, _): &(Health, Arc<str>)| *health == Health::Failed || *health >= wanted;
    wait(store, HEALTH_TIMEOUT, |state| Some(worst(state)).filter(is_decided)).await;
    let problem = match worst(&store.0.state()) {
        (health, _) if health >= wanted => return Ok(()),
        (Health::Failed, job) => format!("job {job} has failed"),
        (_, job) => format!("job {job} was not healthy within 15 minutes"),
    };
    Err(format!("{problem} on {}; hint: see `stead job status`", journal.view.to))
}

/// Waits until the instances run on the destination.
pub(super) async fn await_running(store: &Store, journal: &Journal) -> Result<(), String> {
    reach(store, journal, Health::Running).await
}

/// Waits until the instances are healthy, by their `migrate` blocks or in their deployment.
pub(super) async fn await_healthy(store: &Store, journal: &Journal) -> Result<(), String> {
    reach(store, journal, Health::Healthy).await
}

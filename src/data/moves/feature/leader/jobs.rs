//! Finds the allocations of a move, and directs their placement.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use stead_backup::pins;
use stead_feature::{Context, Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::job_meta::RECREATED_META;
use stead_model::volume_use::VolumeUse;
use stead_model::{
    Allocation, ClientStatus, Index, Job, JobKey, JobStatus, JobType, container, project,
};
use stead_operation::feature::jobs::{Groups, edit};
use stead_operation::health::is_broken;
use stead_server::{ForceReschedule, ServerError};
use stead_state::{State, Table, Topic};
use stead_sys::error::Error;

use super::claims::{self, Placement};
use super::constraints::{self, Substitution};
use super::users::allocs_of;
use crate::feature::journal::{Instance, Item, Journal};

const BATCH_TIMEOUT: Duration = Duration::from_hours(1);
const START_TIMEOUT: Duration = Duration::from_mins(15);
/// Attempts to write claims that allocations change at the same time.
const CLAIM_ATTEMPTS: usize = 5;

pub(crate) fn allocs<'a>(state: &'a State, instance: &Instance) -> Vec<&'a Arc<Allocation>> {
    let mut all = allocs_of(state, &instance.job);
    all.retain(|it| {
        it.task_group == instance.group && it.index().unwrap_or_default() == instance.index
    });
    all
}

/// Returns the allocations of the move's instances that have not ended on the source.
pub(crate) fn on_source<'a>(state: &'a State, journal: &Journal) -> Vec<&'a Arc<Allocation>> {
    let all = journal.instances.iter().flat_map(|instance| allocs(state, instance));
    all.filter(|alloc| alloc.node_id == journal.source && !alloc.is_client_terminal()).collect()
}

/// Returns the allocations that were placed on the source during the move, up to the index `until`.
/// Their tasks may be waiting to start on the old copy of a volume.
pub(crate) fn latecomers<'a>(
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
            Err(error) => return Err(error.into()),
        }
    }
    if matches!(placement, Placement::Nowhere | Placement::Source | Placement::Moved) {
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
            Err(error) => return Err(error.into()),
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

pub(crate) async fn await_batch_runs(store: &Store, journal: &Journal) -> NodeApiResult<()> {
    let ended = wait(store, BATCH_TIMEOUT, |state| (!has_batch_runs(state, journal)).then_some(()));
    let text = "a batch job that uses the data did not complete within an hour";
    ended.await.ok_or_else(|| Error::conflict(text).hint("stop it").into())
}

/// Registers the jobs again that need a pin, or whose constraints name the source. An undo passes
/// no `substitutions`.
pub(crate) async fn rewrite(
    store: &Store,
    journal: &Journal,
    substitutions: &[Substitution],
) -> NodeApiResult<()> {
    let images: Vec<_> = journal.pins.iter().map(|pin| pin.image.clone()).collect();
    for key in journal.jobs() {
        if store.0.state().job(&key).is_none_or(|job| project::is_one_off(job)) {
            continue;
        }
        let rewritten = edit(store, &key, None, |job, submission| {
            pins::apply(job, &images);
            let Some(new) = constraints::rewrite(job, substitutions) else { return };
            *job = new;
            // The destination may still have the containers from the project's last stay there.
            let is_project = project::is_project(job);
            for group in job.task_groups.iter_mut().filter(|_| is_project) {
                group
                    .meta
                    .insert(RECREATED_META.to_owned(), stead_sys::clock::unix_nanos().to_string());
            }
            // The text of a project was generated, and has the node's ID only in the constraint.
            submission.take_if(|_| !is_project);
            if let Some(file) = submission {
                file.source = file.source.replace(journal.source.as_str(), journal.target.as_str());
            }
        });
        rewritten.await?;
        // `auto_revert` must not return to a version that requires the source.
        let state = store.0.state();
        for old in state.job_versions(&key) {
            if old.stable && constraints::rewrite(old, substitutions).is_some() {
                store.0.set_job_stability(&key, old.version, false).await?;
            }
        }
    }
    Ok(())
}

/// Waits until the instances have started on the destination.
pub(crate) async fn await_started(store: &Store, journal: &Journal) -> NodeApiResult<()> {
    let is_started = |alloc: &&Arc<Allocation>| {
        alloc.node_id == journal.target
            && alloc.create_index > journal.planned_index
            && alloc.client_status != ClientStatus::Pending
    };
    let started = wait(store, START_TIMEOUT, |state| {
        let mut wanted = journal.instances.iter().filter(|instance| instance.should_run);
        wanted.all(|instance| allocs(state, instance).iter().any(is_started)).then_some(())
    });
    let text = format!("the jobs did not start on {} within 15 minutes", journal.view.to);
    started.await.ok_or_else(|| Error::internal(text).hint("see `stead job status`").into())
}

/// Returns the groups of a job that should work, and do not.
pub(super) fn broken_groups(state: &State, job: &Job) -> BTreeSet<String> {
    let all = container::list(job, state.allocs_by_job(&job.key()).map(|alloc| &**alloc));
    all.into_iter().filter(is_broken).map(|it| it.group).collect()
}

/// Waits until the groups of the running instances are healthy, if they were on the source.
pub(crate) async fn await_healthy(
    cx: &Context,
    store: &Store,
    journal: &Journal,
) -> NodeApiResult<()> {
    let observe = |job: JobKey| async move {
        let own = journal.instances.iter().filter(|it| it.should_run && it.job == job);
        let own = own.filter(|it| !journal.broken.contains(&(it.job.clone(), it.group.clone())));
        let groups = Groups { names: own.map(|it| it.group.clone()).collect(), job };
        if groups.names.is_empty() {
            return Ok(());
        }
        groups.await_healthy(cx, store, journal.planned_index, None).await.map_err(|error| {
            let (job, node, cause) = (&groups.job.id, &journal.view.to, error.text);
            let text =
                format!("job {job} has failed on {node}: {cause}; hint: see `stead job status`");
            fail(error.kind, text)
        })
    };
    futures::future::try_join_all(journal.jobs().into_iter().map(observe)).await.map(drop)
}

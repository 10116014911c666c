//! Registers the job versions of an update, and waits for their allocations.

use std::sync::Arc;
use std::time::Duration;

use stead_feature::{Store, api_error};
use stead_http::node_api::NodeApiResult;
use stead_model::job::JobSubmission;
use stead_model::{Deployment, DeploymentStatus, EvalStatus, Job, JobKey, MonotonicTime};
use stead_server::RegisterJob;
use stead_state::{State, Table, Topic};
use stead_sys::clock;

use crate::health::{Observer, Verdict, View};
use crate::record::Journal;

/// Time for all tasks to exit, including their shutdown delays and kill timeouts.
const STOP_TIMEOUT: Duration = Duration::from_mins(15);

/// Returns the topics of all changes to a job.
pub(super) fn topics(key: &JobKey) -> Vec<Topic> {
    let tables = [Table::Allocs, Table::Deployments, Table::Evals];
    let own = tables.into_iter().map(|table| Topic::OfJob(table, key.clone()));
    own.chain([Topic::Table(Table::Jobs)]).collect()
}

fn deployment_of<'a>(state: &'a State, journal: &Journal) -> Option<&'a Arc<Deployment>> {
    let wanted = (journal.create_index, journal.version);
    state
        .latest_deployment(&journal.key())
        .filter(|it| (it.job_create_index, it.job_version) == wanted)
}

fn view<'a>(state: &'a State, job: &'a Job) -> View<'a> {
    let key = job.key();
    let deployment = state.latest_deployment(&key).map(|deployment| &**deployment);
    let own = (job.create_index, job.version);
    let deployment = deployment.filter(|it| (it.job_create_index, it.job_version) == own);
    let allocs = state.allocs_by_job(&key).map(|alloc| &**alloc);
    let allocs = allocs.filter(|alloc| alloc.create_index >= job.create_index);
    View { job, deployment, allocs: allocs.collect() }
}

/// Returns whether a job is healthy enough for a failure to be attributed to an update.
pub(super) fn is_up(state: &State, key: &JobKey) -> bool {
    state.job(key).is_some_and(|job| job.is_parent() || view(state, job).is_up())
}

/// Returns the job, unless it was purged since the update started.
pub(crate) fn current(store: &Store, journal: &Journal) -> Option<Arc<Job>> {
    let job = store.0.state().job(&journal.key()).cloned();
    job.filter(|job| job.create_index == journal.create_index)
}

/// Registers an edited copy of `job`, unless the job has changed meanwhile. Returns the resulting
/// version. The job file stays attached.
pub(super) async fn register(
    store: &Store,
    journal: &Journal,
    job: &Job,
    edit: impl FnOnce(&mut Job) + Send,
) -> NodeApiResult<u64> {
    let mut edited = job.clone();
    edit(&mut edited);
    if edited == *job {
        return Ok(job.version);
    }
    let submission =
        store.0.state().job_submission(&job.key(), job.version).map(|it| JobSubmission::clone(it));
    let request = RegisterJob {
        job: Job { submit_time: journal.since, stable: false, version_tag: None, ..edited },
        submission,
        enforce_index: Some(job.job_modify_index),
        ..RegisterJob::default()
    };
    let registered = store.0.register_job(request).await;
    registered.map(|changed| changed.version).map_err(|cause| api_error(&cause))
}

/// Registers the version of the current phase once, and notes it in the journal. Returns `false`
/// if an operator has changed the job.
pub(super) async fn advance(
    store: &Store,
    journal: &mut Journal,
    edit: impl FnOnce(&mut Job) + Send,
) -> NodeApiResult<bool> {
    journal.version = match current(store, journal) {
        Some(job) if journal.has_registered(&job) => job.version,
        Some(job) if journal.is_unchanged(&job) => register(store, journal, &job, edit).await?,
        Some(_) | None => return Ok(false),
    };
    Ok(true)
}

/// Returns whether `job` is the result of `auto_revert` for the journal's version.
pub(super) fn is_auto_reverted(state: &State, journal: &Journal, job: &Job) -> bool {
    let key = journal.key();
    let has_reverted = |it: &Arc<Deployment>| {
        (it.job_create_index, it.job_version) == (journal.create_index, journal.version)
            && it.status == DeploymentStatus::Failed
            && it.reason().reverted_to().is_some()
    };
    job.version == journal.version + 1 && state.deployments_by_job(&key).any(has_reverted)
}

/// Waits until no task of the job runs. Returns `false` after a timeout, or if the job changes.
pub(super) async fn wait_until_stopped(store: &Store, journal: &Journal) -> bool {
    let key = journal.key();
    let changes = store.0.watch().wait_for(&topics(&key));
    let has_stopped = |job: &Job| {
        let state = store.0.state();
        let mut evals = state.evals_by_job(&key);
        state.allocs_by_job(&key).all(|alloc| alloc.is_client_terminal())
            && !evals.any(|it| {
                it.status == EvalStatus::Pending && it.create_index == job.job_modify_index
            })
    };
    let stopped = async {
        while let Some(job) = current(store, journal).filter(|job| journal.is_unchanged(job)) {
            if has_stopped(&job) {
                return true;
            }
            changes.changed().await;
        }
        false
    };
    tokio::time::timeout(STOP_TIMEOUT, stopped).await.unwrap_or(false)
}

/// The result of [`observe`].
#[derive(Debug)]
pub(crate) enum Health {
    Healthy,
    Failed(String),
    /// An operator has changed the job.
    Superseded,
}

/// Waits until the journal's version is healthy or has failed. Promotes healthy canaries.
pub(super) async fn observe(store: &Store, journal: &Journal) -> NodeApiResult<Health> {
    let changes = store.0.watch().wait_for(&topics(&journal.key()));
    let steady = || MonotonicTime(clock::steady_nanos());
    let mut observer = Observer::new(journal.observe, steady());
    while let Some(job) = current(store, journal) {
        let (verdict, canaries) = {
            let state = store.0.state();
            if is_auto_reverted(&state, journal, &job) {
                return Ok(Health::Failed("the deployment failed".to_owned()));
            } else if !journal.is_unchanged(&job) {
                break;
            } else if job.is_parent() {
                return Ok(Health::Healthy);
            }
            let view = view(&state, &job);
            let canaries = deployment_of(&state, journal).filter(|_| view.awaits_promotion());
            (observer.step(&view, steady()), canaries.map(|deployment| deployment.id.clone()))
        };
        let deadline = match verdict {
            Verdict::Healthy => return Ok(Health::Healthy),
            Verdict::Failed(reason) => return Ok(Health::Failed(reason)),
            Verdict::Undecided(deadline) => deadline,
        };
        if let Some(id) = canaries {
            store.0.promote_deployment(&id, None).await.map_err(|cause| api_error(&cause))?;
        }
        tokio::time::timeout(deadline.since(steady()).to_std(), changes.changed())
            .await
            .unwrap_or_default();
    }
    Ok(Health::Superseded)
}

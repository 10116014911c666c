//! Stops and starts the jobs of a restore. Every function can be repeated.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use stead_feature::{Store, api_error, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::deployment::DeploymentStatus;
use stead_model::job::JobStatus;
use stead_model::{ClientStatus, Index, Job, JobKey, Timestamp};
use stead_server::{DeregisterJob, RegisterJob};
use stead_state::{State, Table, Topic};
use stead_sys::error::ErrorKind;

use crate::feature::Backups;
use crate::feature::leader::run::Definition;

const STOP_TIMEOUT: Duration = Duration::from_mins(10);
const START_TIMEOUT: Duration = Duration::from_mins(15);
/// Time for which a job without a deployment must run without a restart.
const OBSERVATION: Duration = Duration::from_secs(10);
const START_HINT: &str =
    "hint: to keep the restored data anyway, stop the job and restore its volumes";

/// A job that a restore stops or redefines.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct AffectedJob {
    pub key: JobKey,
    /// The version before the restore, or `None` if the job did not exist.
    pub version: Option<u64>,
    pub was_running: bool,
    /// Whether the job runs after a successful restore.
    pub will_run: bool,
}

impl AffectedJob {
    pub(super) fn new(state: &State, key: JobKey) -> Self {
        let job = state.job(&key);
        // Starting a completed batch job would run it again.
        let was_running = job.is_some_and(|job| !job.stop && job.status != JobStatus::Dead);
        Self { version: job.map(|job| job.version), key, was_running, will_run: was_running }
    }
}

/// Stops the jobs, and waits until their tasks have exited.
pub(super) async fn stop(cx: &Backups, store: &Store, jobs: &[AffectedJob]) -> NodeApiResult<()> {
    for AffectedJob { key, .. } in jobs {
        cx.alerts.mute_job(&key.namespace, &key.id).await;
        let stopped = store.0.deregister_job(key, DeregisterJob::default()).await;
        stopped.map_err(|it| api_error(&it))?;
    }
    for AffectedJob { key, .. } in jobs {
        let has_exited = |state: &State| {
            state.allocs_by_job(key).all(|alloc| alloc.is_client_terminal()).then_some(())
        };
        wait(store, key, STOP_TIMEOUT, has_exited).await.ok_or_else(|| {
            fail(ErrorKind::Unavailable, format!("job {} did not stop within 10 minutes", key.id))
        })?;
    }
    Ok(())
}

/// Registers the definition from a backup, as a stopped job.
pub(super) async fn define(store: &Store, definition: &Definition) -> NodeApiResult<()> {
    let Definition { job, submission } = definition.clone();
    let job = Job { stop: true, submit_time: Timestamp::NEVER, ..job };
    let request = RegisterJob { job, submission, ..RegisterJob::default() };
    store.0.register_job(request).await.map(drop).map_err(|it| api_error(&it))
}

/// Starts the jobs, and waits until they are healthy. Only failures after `index` count.
pub(super) async fn start(store: &Store, jobs: &[AffectedJob], index: Index) -> NodeApiResult<()> {
    let keys: Vec<&JobKey> = jobs.iter().filter(|job| job.will_run).map(|job| &job.key).collect();
    for key in &keys {
        register(store, key, None, false).await?;
    }
    for key in keys {
        let is_up = tokio::time::timeout(START_TIMEOUT, observe(store, key, index)).await;
        let cause = match is_up.ok().flatten() {
            Some(true) => continue,
            Some(false) => "failed",
            None => "was not healthy within 15 minutes",
        };
        let text = format!("job {} {cause} with the restored data; {START_HINT}", key.id);
        return Err(fail(ErrorKind::Internal, text));
    }
    Ok(())
}

/// Returns the jobs to their definitions and states before the restore.
pub(super) async fn revert(store: &Store, jobs: &[AffectedJob]) -> NodeApiResult<()> {
    for job in jobs {
        if job.version.is_some() {
            register(store, &job.key, job.version, !job.was_running).await?;
        } else {
            let purge = DeregisterJob { purge: true, ..DeregisterJob::default() };
            store.0.deregister_job(&job.key, purge).await.map_err(|it| api_error(&it))?;
        }
    }
    Ok(())
}

pub(super) async fn unmute(cx: &Backups, jobs: &[AffectedJob]) {
    for AffectedJob { key, .. } in jobs {
        cx.alerts.unmute_job(&key.namespace, &key.id).await;
    }
}

/// Registers a version of a job, or else its current one. A job that an operator has started or
/// purged meanwhile is left alone.
async fn register(
    store: &Store,
    key: &JobKey,
    version: Option<u64>,
    stop: bool,
) -> NodeApiResult<()> {
    let request = {
        let state = store.0.state();
        let Some(current) = state.job(key).filter(|job| job.stop) else { return Ok(()) };
        let job = version.and_then(|version| state.job_version(key, version)).unwrap_or(current);
        // A stop adds a version without a submission.
        let mut versions =
            [job.version, job.version.saturating_sub(u64::from(job.stop))].into_iter();
        let submission = versions.find_map(|version| state.job_submission(key, version));
        RegisterJob {
            job: Job { stop, submit_time: Timestamp::NEVER, ..Job::clone(job) },
            submission: submission.map(|it| (**it).clone()),
            enforce_index: Some(current.job_modify_index),
            ..RegisterJob::default()
        }
    };
    store.0.register_job(request).await.map(drop).map_err(|it| api_error(&it))
}

/// Waits for the [`verdict`] on a job. Without a deployment, a good one must also last.
async fn observe(store: &Store, key: &JobKey, index: Index) -> Option<bool> {
    let restarts = |state: &State| -> Vec<_> {
        let allocs = state.allocs_by_job(key).filter(|alloc| alloc.create_index > index);
        allocs.flat_map(|alloc| alloc.task_states.values()).map(|task| task.restarts).collect()
    };
    loop {
        let is_up = wait(store, key, START_TIMEOUT, |state| verdict(state, key, index)).await?;
        let before = restarts(&store.0.state());
        let is_deployed = store.0.state().deployments_by_job(key).any(|it| it.create_index > index);
        if !is_up || is_deployed || before.is_empty() {
            return Some(is_up);
        }
        let has_changed = |state: &State| {
            (verdict(state, key, index) != Some(true) || restarts(state) != before).then_some(())
        };
        if wait(store, key, OBSERVATION, has_changed).await.is_none() {
            return Some(true);
        }
    }
}

/// Returns whether a job that was started after `index` works, or `None` while that is unknown.
fn verdict(state: &State, key: &JobKey, index: Index) -> Option<bool> {
    let Some(job) = state.job(key) else { return Some(true) };
    let allocs: Vec<_> = state.allocs_by_job(key).filter(|it| it.create_index > index).collect();
    let deployments: Vec<_> =
        state.deployments_by_job(key).filter(|it| it.create_index > index).collect();
    if allocs.iter().any(|alloc| alloc.client_status == ClientStatus::Failed)
        || deployments.iter().any(|it| it.status == DeploymentStatus::Failed)
    {
        return Some(false);
    }
    if job.stop || job.is_parent() || job.task_groups.iter().all(|group| group.count == 0) {
        return Some(true);
    }
    let is_up = match deployments.iter().find(|it| it.job_version == job.version) {
        Some(deployment) => deployment.status == DeploymentStatus::Successful,
        None => {
            !allocs.is_empty() && allocs.iter().all(|it| it.client_status != ClientStatus::Pending)
        }
    };
    is_up.then_some(true)
}

/// Waits until `find` has a result, or returns `None` after `timeout`.
async fn wait<T>(
    store: &Store,
    key: &JobKey,
    timeout: Duration,
    find: impl Fn(&State) -> Option<T>,
) -> Option<T> {
    let topics = [
        Topic::Table(Table::Jobs),
        Topic::OfJob(Table::Allocs, key.clone()),
        Topic::OfJob(Table::Deployments, key.clone()),
    ];
    store.wait_for(&topics, timeout, find).await
}

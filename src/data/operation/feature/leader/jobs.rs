//! Changes, stops and observes the jobs of an operation. Every function can be repeated.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use stead_feature::{Context, Store, api_error, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::job::JobSubmission;
use stead_model::{
    AllocId, Allocation, ClientStatus, EvalStatus, Index, Job, JobKey, JobStatus, JobType,
    MonotonicTime, Nanos, TaskGroup, Timestamp, project, sleep,
};
use stead_server::RegisterJob;
use stead_state::{State, Table, Topic};
use stead_sys::clock;
use stead_sys::error::{Error, ErrorKind};

use crate::health::{Observer, Verdict, View};

/// Time for all tasks to exit, including their shutdown delays and kill timeouts.
const STOP_TIMEOUT: Duration = Duration::from_mins(15);
/// A crash loop becomes a failure by time alone.
const JUDGE_INTERVAL: Duration = Duration::from_secs(1);
const WAKE_RETRY_DELAY: Duration = Duration::from_millis(500);
/// Observation time of a group without a `min_healthy_time`.
const DEFAULT_OBSERVATION: Nanos = Nanos::from_secs(10);

/// A job, or some of its groups.
#[derive(Debug, Clone)]
pub struct Groups {
    pub job: JobKey,
    /// Empty for all groups.
    pub names: BTreeSet<String>,
}

impl Groups {
    pub fn all(job: &JobKey) -> Self {
        Self { job: job.clone(), names: BTreeSet::new() }
    }

    pub fn contains(&self, group: &str) -> bool {
        self.names.is_empty() || self.names.contains(group)
    }

    /// Fails if stopping the groups would lose data that is not in a volume.
    pub fn check_stop(&self, state: &State, hint: &str) -> NodeApiResult<()> {
        let running = state.allocs_by_job_non_terminal(&self.job).filter_map(|it| it.group());
        let mut own = running.filter(|group| self.contains(&group.name));
        let Some(group) = own.find(|it| it.ephemeral_disk.sticky || it.ephemeral_disk.migrate)
        else {
            return Ok(());
        };
        let text = format!(
            "stopping job {:?} would discard the ephemeral disk of group {:?}",
            self.job.id, group.name
        );
        Err(Error::conflict(text).hint(format!("move its data to a volume, or {hint}")).into())
    }

    /// Waits until the tasks have exited, after the job was stopped or the groups were held.
    pub async fn await_exit(&self, store: &Store) -> NodeApiResult<()> {
        let index = store.0.state().index();
        let has_exited = |state: &State| {
            let (mut evals, mut allocs) =
                (state.evals_by_job(&self.job), state.allocs_by_job(&self.job));
            // An earlier evaluation may still place an allocation.
            let is_scheduled = !evals.any(|it| {
                it.status == EvalStatus::Pending
                    && it.wait_until.is_never()
                    && it.create_index <= index
            });
            let is_idle =
                allocs.all(|it| it.is_client_terminal() || !self.contains(&it.task_group));
            (is_scheduled && is_idle).then_some(())
        };
        await_stop(store, has_exited).await
    }

    /// Waits until the groups are healthy, and promotes healthy canaries. Failures before the index
    /// `since` do not count. The observation time defaults to the groups' `min_healthy_time`.
    /// A job that may sleep is kept awake meanwhile.
    pub async fn await_healthy(
        &self,
        cx: &Context,
        store: &Store,
        since: Index,
        observe: Option<Nanos>,
    ) -> NodeApiResult<()> {
        self.observe(cx, store, since, observe, Observer::new(Nanos::ZERO, steady())).await
    }

    /// Like [`Self::await_healthy`] for code that has never run here, which also fails by a crash loop.
    pub async fn await_verdict(
        &self,
        cx: &Context,
        store: &Store,
        since: Index,
        observe: Nanos,
    ) -> NodeApiResult<()> {
        self.await_verdict_within(cx, store, since, observe, Nanos::ZERO).await
    }

    /// Like [`Self::await_verdict`], and health checks may fail during `grace`.
    #[doc(hidden)]
    pub async fn await_verdict_within(
        &self,
        cx: &Context,
        store: &Store,
        since: Index,
        observe: Nanos,
        grace: Nanos,
    ) -> NodeApiResult<()> {
        let mut observer = Observer::new(Nanos::ZERO, steady());
        (observer.new_since, observer.grace) = (Some(since), grace);
        self.observe(cx, store, since, Some(observe), observer).await
    }

    async fn observe(
        &self,
        cx: &Context,
        store: &Store,
        since: Index,
        observe: Option<Nanos>,
        observer: Observer,
    ) -> NodeApiResult<()> {
        let may_sleep =
            store.0.state().job(&self.job).is_some_and(|job| sleep::Settings::of(job).is_some());
        tokio::select! {
            verdict = self.judge(store, since, observe, observer) => verdict,
            never = Box::pin(keep_awake(cx, &self.job)), if may_sleep => match never {},
        }
    }

    async fn judge(
        &self,
        store: &Store,
        since: Index,
        observe: Option<Nanos>,
        mut observer: Observer,
    ) -> NodeApiResult<()> {
        let changes = store.0.watch().wait_for(&topics(&self.job));
        loop {
            let (verdict, canaries) = {
                let state = store.0.state();
                let mut job = Job::clone(require(&state, &self.job)?);
                job.task_groups.retain(|group| self.contains(&group.name));
                if !job.stop && (job.is_parent() || job.task_groups.iter().all(|it| it.count == 0))
                {
                    return Ok(());
                }
                let mut view = view(&state, &job, since);
                if !self.names.is_empty() {
                    // The failure of another group is not that of these.
                    view.deployment.take_if(|deployment| {
                        let mut own =
                            deployment.task_groups.iter().filter(|it| self.contains(it.0));
                        own.all(|(_, it)| it.healthy_allocs >= it.desired_total)
                            && !deployment.requires_promotion()
                    });
                }
                observer.observe = observe.unwrap_or_else(|| observation(&view));
                let canaries = view.deployment.filter(|_| view.awaits_promotion());
                (observer.step(&view, steady()), canaries.map(|deployment| deployment.id.clone()))
            };
            let deadline = match verdict {
                Verdict::Healthy => return Ok(()),
                Verdict::Failed(reason) => return Err(fail(ErrorKind::Internal, reason)),
                Verdict::Undecided(deadline) => deadline,
            };
            if let Some(id) = canaries
                && let Err(error) = store.0.promote_deployment(&id, None).await
            {
                // `auto_promote` may have been faster.
                return Err(fail(ErrorKind::Unavailable, api_error(&error).text));
            }
            let remaining = deadline.since(steady()).to_std().min(JUDGE_INTERVAL);
            tokio::time::timeout(remaining, changes.changed()).await.unwrap_or_default();
        }
    }
}

/// Retries a failed wake, whose cause the job's state shows to the observer.
#[expect(clippy::infinite_loop, reason = "the caller cancels it")]
async fn keep_awake(cx: &Context, job: &JobKey) -> Infallible {
    loop {
        if let Err(error) = cx.while_awake(job, std::future::pending::<()>()).await {
            tracing::debug!(job = %job.id, %error, "failed to wake the job of an operation");
        }
        tokio::time::sleep(WAKE_RETRY_DELAY).await;
    }
}

pub(super) fn steady() -> MonotonicTime {
    MonotonicTime(clock::steady_nanos())
}

/// Returns the topics of all changes to a job.
pub fn topics(key: &JobKey) -> Vec<Topic> {
    let tables = [Table::Allocs, Table::Deployments, Table::Evals];
    let own = tables.into_iter().map(|table| Topic::OfJob(table, key.clone()));
    own.chain([Topic::Table(Table::Jobs)]).collect()
}

/// Returns whether a job is healthy enough for a later failure to be attributed to an operation.
pub fn is_up(state: &State, key: &JobKey) -> bool {
    state.job(key).is_some_and(|job| job.is_parent() || view(state, job, 0).is_up())
}

fn require<'a>(state: &'a State, key: &JobKey) -> NodeApiResult<&'a Arc<Job>> {
    state.job(key).ok_or_else(|| fail(ErrorKind::NotFound, format!("job {:?} not found", key.id)))
}

fn view<'a>(state: &'a State, job: &'a Job, since: Index) -> View<'a> {
    let (key, own) = (job.key(), (job.create_index, job.version));
    let deployment = state.latest_deployment(&key).map(|deployment| &**deployment);
    let deployment = deployment.filter(|it| {
        (it.job_create_index, it.job_version) == own && (it.is_active() || it.create_index > since)
    });
    // The end of a hold does not repeat the completed part of a batch job.
    let is_done = |it: &Allocation| {
        matches!(job.kind, JobType::Batch | JobType::Sysbatch)
            && it.client_status == ClientStatus::Complete
            && it.version() == job.version
    };
    let allocs = state.allocs_by_job(&key).map(|alloc| &**alloc).filter(|it| {
        it.create_index >= job.create_index
            && job.group(&it.task_group).is_some()
            && (it.create_index > since
                || !it.is_terminal()
                || project::has_completed(it)
                || is_done(it))
    });
    View { job, deployment, allocs: allocs.collect() }
}

/// A deployment has observed its own groups already.
fn observation(view: &View<'_>) -> Nanos {
    let is_deployed = |group: &TaskGroup| {
        view.deployment.is_some_and(|deployment| deployment.task_groups.contains_key(&group.name))
    };
    let time = |group: &TaskGroup| {
        let update = group.update.as_ref().map(|it| it.min_healthy_time);
        let migrate = group.migrate.as_ref().map(|it| it.min_healthy_time);
        update.into_iter().chain(migrate).max().unwrap_or(DEFAULT_OBSERVATION)
    };
    let groups = view.job.task_groups.iter().filter(|it| it.count > 0 && !is_deployed(it));
    groups.map(time).max().unwrap_or_default()
}

/// Registers a job again, if `change` has an effect on it. `change` gets the definition and the job
/// file of `version`, or else the current ones.
pub async fn edit(
    store: &Store,
    key: &JobKey,
    version: Option<u64>,
    change: impl FnOnce(&mut Job, &mut Option<JobSubmission>) + Send,
) -> NodeApiResult<()> {
    let request = {
        let state = store.0.state();
        let current = require(&state, key)?;
        let base = version.and_then(|version| state.job_version(key, version)).unwrap_or(current);
        // A stop adds a version without a job file.
        let versions = [base.version, base.version.saturating_sub(u64::from(base.stop))];
        let submission = versions.into_iter().find_map(|it| state.job_submission(key, it));
        let (mut job, mut submission) = (Job::clone(base), submission.map(|it| (**it).clone()));
        stead_model::isolation::carry_over(current, &mut job);
        change(&mut job, &mut submission);
        if job == **current {
            return Ok(());
        }
        RegisterJob {
            job: Job { submit_time: Timestamp::NEVER, stable: false, version_tag: None, ..job },
            submission,
            enforce_index: Some(current.job_modify_index),
            ..RegisterJob::default()
        }
    };
    Ok(store.0.register_job(request).await.map(drop)?)
}

/// Stops the allocations that `select` returns, and waits until it returns none.
pub async fn stop_allocs(
    store: &Store,
    select: impl Fn(&State) -> Vec<&Arc<Allocation>> + Send + Sync,
) -> NodeApiResult<()> {
    // Returns the allocations that still need a request, or none once all have exited.
    let next = |state: &State| {
        let live = select(state);
        let wanted = live
            .iter()
            .filter(|it| !it.is_server_terminal() && !it.desired_transition.should_migrate());
        let ids: Vec<AllocId> = wanted.map(|alloc| alloc.id.clone()).collect();
        (live.is_empty() || !ids.is_empty()).then_some(ids)
    };
    loop {
        let ids = await_stop(store, next).await?;
        if ids.is_empty() {
            return Ok(());
        }
        let requests: Vec<_> = ids.iter().map(|id| store.0.stop_alloc(id, false)).collect();
        futures::future::try_join_all(requests).await?;
    }
}

/// Waits until the runs of a held periodic or parameterized job have ended.
#[doc(hidden)]
pub async fn await_runs(store: &Store, key: &JobKey) -> NodeApiResult<()> {
    let have_ended = |state: &State| {
        let is_parent = state.job(key).is_some_and(|job| job.is_parent());
        (!is_parent || state.children(key).all(|run| run.status == JobStatus::Dead)).then_some(())
    };
    await_stop(store, have_ended).await
}

async fn await_stop<T>(
    store: &Store,
    find: impl Fn(&State) -> Option<T> + Send + Sync,
) -> NodeApiResult<T> {
    let topics = [Table::Allocs, Table::Evals].map(Topic::Table);
    let found = store.wait_for(&topics, STOP_TIMEOUT, find).await;
    found.ok_or_else(|| fail(ErrorKind::Conflict, "the tasks did not stop within 15 minutes"))
}

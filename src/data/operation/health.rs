//! Decides whether a job version works, with or without a deployment and checks.
//!
//! A version is healthy once its deployment has succeeded, all allocations run with passing
//! checks, and no task has restarted for the observation time. It has failed if an allocation or
//! the deployment fails, or if it is not healthy by the deadline. Time asleep proves nothing, and
//! does not count.
//!
//! Pure: no I/O, clock or randomness.

use stead_model::allocation::TaskPhase;
use stead_model::{
    AllocId, Allocation, CheckStatus, ClientStatus, Deployment, DeploymentStatus, Index, Job,
    JobType, MonotonicTime, Nanos, TaskGroup, container, fault, project, sleep,
};

/// Time within which new code that crashes has its verdict. Other work on the job waits this long.
pub const VERDICT_TIME: std::time::Duration = std::time::Duration::from_secs(45);
/// The deadline of a group without an `update` block.
const DEFAULT_DEADLINE: Nanos = Nanos::from_secs(300);
/// Time after which a deployment that has not ended, such as a paused one, counts as failed.
const MAX_DEPLOYMENT_TIME: Nanos = Nanos::from_secs(6 * 3600);

/// A job version with its allocations.
#[derive(Debug)]
pub struct View<'a> {
    pub job: &'a Job,
    /// The deployment of this version, if it has one.
    pub deployment: Option<&'a Deployment>,
    /// The allocations of all versions.
    pub allocs: Vec<&'a Allocation>,
}

impl View<'_> {
    /// Returns the allocations that should run and were not replaced.
    fn wanted(&self) -> impl Iterator<Item = &Allocation> {
        let allocs = self.allocs.iter().copied();
        allocs.filter(|alloc| !alloc.is_server_terminal() && alloc.next_allocation.is_empty())
    }

    fn has_completed(&self, alloc: &Allocation) -> bool {
        let is_batch = matches!(self.job.kind, JobType::Batch | JobType::Sysbatch);
        project::has_completed(alloc) || (is_batch && alloc.client_status == ClientStatus::Complete)
    }

    fn is_group_up(&self, group: &TaskGroup) -> bool {
        let is_up = |alloc: &&Allocation| {
            alloc.task_group == group.name
                && (alloc.version() == self.job.version || alloc.group() == Some(group))
                && (is_running(alloc) || self.has_completed(alloc))
        };
        let up = i64::try_from(self.wanted().filter(is_up).count()).unwrap_or(i64::MAX);
        if self.job.kind != JobType::System {
            return up >= group.count;
        }
        let mut own = self.wanted().filter(|it| it.task_group == group.name && !it.is_terminal());
        own.all(|alloc| is_up(&alloc))
    }

    /// Returns whether the job runs or sleeps completely, and no deployment is in progress.
    pub fn is_up(&self) -> bool {
        let has_allocs = self.wanted().any(|it| !it.is_terminal() || self.has_completed(it));
        has_allocs
            && !self.deployment.is_some_and(Deployment::is_active)
            && self.job.task_groups.iter().all(|group| self.is_group_up(group))
    }

    /// Returns whether all canaries are healthy, and await their promotion.
    pub fn awaits_promotion(&self) -> bool {
        self.deployment.is_some_and(|deployment| {
            let mut groups = deployment.task_groups.values();
            deployment.status == DeploymentStatus::Running
                && deployment.requires_promotion()
                && groups.all(|it| it.promoted || it.healthy_allocs >= it.desired_canaries)
        })
    }

    /// Returns the reason why the version has failed. It contains no output of a task. With
    /// `has_grace`, only a task that has failed counts.
    fn failure(&self, has_grace: bool) -> Option<String> {
        if self.job.stop {
            return Some("the job is stopped".to_owned());
        }
        for alloc in self.allocs.iter().filter(|alloc| alloc.version() == self.job.version) {
            let id = alloc.id.short();
            if alloc.client_status == ClientStatus::Failed || container::has_failed(alloc) {
                let task = alloc.task_states.iter().find(|(_, state)| state.failed);
                return Some(match task {
                    Some((name, _)) => format!("task {name:?} of allocation {id} failed"),
                    None => format!("allocation {id} failed"),
                });
            }
            if !has_grace
                && alloc.deployment_status.as_ref().is_some_and(|it| it.healthy == Some(false))
            {
                return Some(format!("allocation {id} was unhealthy"));
            }
        }
        let failed =
            self.deployment.filter(|it| !has_grace && it.status == DeploymentStatus::Failed);
        failed.map(|deployment| format!("deployment {} failed", deployment.id.short()))
    }
}

/// Whether a container should work, and does not.
#[doc(hidden)]
pub fn is_broken(it: &container::Container) -> bool {
    !it.is_leaving
        && it.hold.is_none()
        && (it.failed
            || it.state == container::State::Restarting
            || it.health == Some(container::Health::Unhealthy))
}

fn is_running(alloc: &Allocation) -> bool {
    let is_poststop = |name: &str| {
        let task = alloc.group().and_then(|group| group.task(name));
        task.and_then(|task| task.lifecycle.as_ref()).is_some_and(|it| it.hook == "poststop")
    };
    let mut tasks = alloc.task_states.iter().filter(|(name, _)| !is_poststop(name));
    alloc.client_status == ClientStatus::Running
        && tasks.all(|(_, state)| {
            state.state == TaskPhase::Running
                || state.is_successful()
                || sleep::is_task_sleeping(state)
        })
        && alloc.services.iter().all(|service| service.status == CheckStatus::Success)
}

/// The result of [`Observer::step`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    Healthy,
    Failed(String),
    /// Step again when the job changes, or at this time at the latest.
    Undecided(MonotonicTime),
}

/// The number of restarts of each allocation.
type Restarts = Vec<(AllocId, u64)>;

/// The observation of one job version. A new leader starts it again.
#[derive(Debug)]
pub struct Observer {
    pub(crate) observe: Nanos,
    started: MonotonicTime,
    /// The time from which the deadline counts: the start, or the end of the deployment.
    deployed: Option<MonotonicTime>,
    /// The time since which the job is up, and the restarts of each allocation at that time.
    up: Option<(MonotonicTime, Restarts)>,
    /// The allocations after this index run new code, whose crash loop is a failure.
    pub(crate) new_since: Option<Index>,
    /// Time from the start in which a health check may fail.
    pub(crate) grace: Nanos,
    /// The time at which the first of them was seen to restart.
    failing: Option<MonotonicTime>,
}

impl Observer {
    /// Starts an observation that requires the job to be up for `observe`.
    pub fn new(observe: Nanos, now: MonotonicTime) -> Self {
        let (grace, new_since) = (Nanos::ZERO, None);
        Self { observe, started: now, deployed: None, up: None, new_since, grace, failing: None }
    }

    /// Returns the reason for a failure if a task with new code keeps crashing.
    fn crash_loop(&mut self, view: &View<'_>, now: MonotonicTime) -> Option<String> {
        let since = self.new_since?;
        let new =
            || view.wanted().filter(|it| it.create_index > since).flat_map(|it| &it.task_states);
        let waiting = new().filter(|(_, it)| it.restarts > 0 && it.state == TaskPhase::Pending);
        let (name, task) = waiting.max_by_key(|(_, it)| it.restarts)?;
        let failing = now.since(*self.failing.get_or_insert(now));
        let mut jobs = view.wanted().filter_map(|it| it.job.as_deref());
        let may_wake_peer =
            jobs.any(|job| job.task_groups.len() > 1 && sleep::Settings::of(job).is_some());
        let may_await_peer = may_wake_peer || new().any(|(other, _)| other != name);
        fault::keeps_crashing(task.restarts, failing, may_await_peer)
            .then(|| format!("task {name:?} keeps crashing"))
    }

    /// Evaluates the job's current state.
    pub fn step(&mut self, view: &View<'_>, now: MonotonicTime) -> Verdict {
        let grace_ends = self.started.plus(self.grace);
        let has_grace = now < grace_ends || (self.grace.0 > 0 && view.is_up());
        if let Some(reason) = view.failure(has_grace).or_else(|| self.crash_loop(view, now)) {
            return Verdict::Failed(reason);
        }
        let deadline = if view.deployment.is_some_and(Deployment::is_active) {
            self.deployed = None;
            self.started.plus(MAX_DEPLOYMENT_TIME)
        } else {
            let updates = view.job.task_groups.iter().filter_map(|group| group.update.as_ref());
            let longest = updates.map(|it| it.healthy_deadline).max().filter(|it| it.0 > 0);
            let deployed = *self.deployed.get_or_insert(now);
            deployed.plus(longest.unwrap_or(DEFAULT_DEADLINE)).max(grace_ends).plus(self.observe)
        };
        let restarts = |alloc: &Allocation| {
            (alloc.id.clone(), alloc.task_states.values().map(|task| task.restarts).sum::<u64>())
        };
        let restarts: Vec<_> = view.wanted().map(restarts).collect();
        let unchanged = self.up.take().filter(|(_, before)| *before == restarts);
        let is_awake = !view.wanted().any(sleep::is_sleeping);
        self.up = (view.is_up() && is_awake).then(|| unchanged.unwrap_or((now, restarts)));
        match self.up.as_ref().map(|(since, _)| since.plus(self.observe)) {
            Some(proven) if now >= proven => Verdict::Healthy,
            Some(_) | None if now >= deadline => Verdict::Failed(
                "the tasks did not keep running with passing checks by the healthy_deadline".into(),
            ),
            proven => Verdict::Undecided(proven.map_or(deadline, |proven| proven.min(deadline))),
        }
    }
}

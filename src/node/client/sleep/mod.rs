//! Stops the tasks of an idle [app](stead_model::sleep) on this node, and starts them again.
//!
//! ```text
//! awake ── Sleep ──▶ sleeping ── Wake ──▶ waking ── ports and checks pass ──▶ awake
//!                        ▲                  │
//!                        └──────────────────┘ timeout, or no restart attempt is left
//! ```
//!
//! The ingress decides when an app sleeps. Each task's state is in its journal row. Only the time
//! of the last use is not, so a new agent begins a whole idle period.

mod app;
mod ledger;
mod lookups;
pub(crate) mod sockets;

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use stead_model::allocation::TaskState;
use stead_model::container::Hold;
use stead_model::sleep::{self, SLEEPING, WAKE_TIMEOUT, WAKING};
use stead_model::{Allocation, JobKey, job_meta, project};
use stead_sys::error::ErrorKind;
use stead_sys::node_api_error::NodeApiError;
use tokio::sync::oneshot;

pub use self::app::{App, Changes, Usage};
pub(crate) use self::ledger::Ledger;
pub use self::ledger::{Awake, Epoch};
pub(crate) use self::lookups::Lookups;
#[doc(hidden)]
pub use self::lookups::Waker;
use crate::alloc::handle::AllocHandle;
use crate::context::ClientContext;
use crate::task::control::conflict;
use crate::task::handle::{TaskCommand, TaskRunnerHandle, TaskSnapshot};
use crate::{ClientEndpoint, ClientError};

/// Time for which a request waits for the retries of a task in another allocation.
const RETRY_WAIT: Duration = Duration::from_secs(30);
/// The same if that task had failed before the request. It must not stall an app that can serve.
const REPEATED_RETRY_WAIT: Duration = Duration::from_secs(1);

/// The state of an allocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    /// No task sleeps.
    Awake,
    /// A task has no process until the next request, or is stopping for that.
    Sleeping,
    /// A task is not yet ready.
    Waking,
    /// A task has failed to wake, and has not been ready since.
    Failed,
    /// It sleeps, and another service of its app [is stopped](is_stopped).
    Stopped,
}

/// A transition of a task. The task runner ignores one that does not apply.
#[derive(Debug)]
pub(crate) enum Step {
    Sleep,
    Wake,
    /// The task is ready, or has failed for this reason.
    Finish(Option<String>),
}

/// Sends `step`, and waits until the task's snapshot reflects it.
pub(crate) async fn apply(task: &TaskRunnerHandle, step: Step) {
    let (reply, done) = oneshot::channel();
    task.send(TaskCommand::Sleep { step, reply }).await;
    // An error means that the agent is stopping.
    done.await.unwrap_or_default();
}

fn is_asleep(task: &TaskRunnerHandle) -> bool {
    sleep::is_task_sleeping(&task.snapshot.borrow().state)
}

/// Whether the task sleeps again after a failed wake.
pub(crate) fn has_failed(task: &TaskSnapshot) -> bool {
    task.state.paused == SLEEPING && task.wake_failure.is_some()
}

/// The treatment of a task that [`has_failed`]. A wake that only continues another one skips it, or
/// else it would restart in a loop.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Failed {
    Retry,
    Skip,
}

/// Whether the operator has taken down a service, which no wake starts. One-shots do not count.
pub fn is_stopped(alloc: &Allocation, name: &str, state: &TaskState) -> bool {
    let (Some(hold), Some(job)) = (Hold::of(state), alloc.job.as_deref()) else { return false };
    let mut is_needed = matches!(hold, Hold::Stopped | Hold::Paused);
    for group in &job.task_groups {
        for task in &group.tasks {
            let completion = project::completion(group, task);
            if task.name == name && completion == Some(project::Completion::Required) {
                return false;
            }
            is_needed |= project::dependencies(group, task).any(|it| it.task == name);
        }
    }
    is_needed
}

/// Returns the allocations of `job` that are not stopping.
fn instances(client: &ClientContext, job: &JobKey) -> Vec<AllocHandle> {
    let is_own = |handle: &&AllocHandle| {
        let snapshot = handle.snapshot.borrow();
        let alloc = &snapshot.alloc;
        !snapshot.stopping && *alloc.job_id == *job.id && *alloc.namespace == *job.namespace
    };
    client.disks.allocs().values().filter(is_own).cloned().collect()
}

/// Begins to wake the tasks of `job`. Returns whether any of them is not ready, apart from those
/// that are repeating a failed start.
async fn begin_wake(client: &ClientContext, job: &JobKey, failed: Failed) -> bool {
    let is_falling_asleep = client.sleep.interrupt(job);
    let all = instances(client, job);
    let tasks = || all.iter().flat_map(|handle| handle.tasks.values());
    let mut steps = Vec::new();
    for task in tasks() {
        let is_due = is_falling_asleep || task.snapshot.borrow().state.paused == SLEEPING;
        if is_due && (failed == Failed::Retry || !has_failed(&task.snapshot.borrow())) {
            steps.push(apply(task, Step::Wake));
        }
    }
    if !steps.is_empty() {
        client.drivers.expect_starts();
    }
    futures::future::join_all(steps).await;
    let retries = |it: &TaskSnapshot| it.state.paused == WAKING && it.wake_failure.is_some();
    tasks().any(|task| is_asleep(task) && !retries(&task.snapshot.borrow()))
}

/// Waits until the wake of a task is over. Unless the task `counts`, a failure is no error, and the
/// wait for its retries is short.
async fn settle(name: String, task: TaskRunnerHandle, counts: bool) -> Result<(), NodeApiError> {
    let (mut snapshot, mut attempts) = (task.snapshot.clone(), task.snapshot);
    let is_over = |it: &TaskSnapshot| !sleep::is_task_sleeping(&it.state) || has_failed(it);
    let failure = |it: &TaskSnapshot| it.wake_failure.clone().filter(|_| !it.running);
    let settled = async { snapshot.wait_for(is_over).await.map(|it| failure(&it)) };
    let keeps_failing = async {
        let is_repeated = attempts.borrow().wake_failure.is_some();
        drop(attempts.wait_for(|it| it.wake_failure.is_some()).await);
        tokio::time::sleep(if is_repeated { REPEATED_RETRY_WAIT } else { RETRY_WAIT }).await;
    };
    let settled = tokio::select! {
        // The task's own timeout comes first, because it has the cause.
        it = tokio::time::timeout(WAKE_TIMEOUT + Duration::from_secs(2), settled) => it,
        () = keeps_failing, if !counts => return Ok(()),
    };
    match settled.unwrap_or_else(|_| Ok(Some("timed out".to_owned()))) {
        Ok(Some(cause)) if counts => {
            Err(conflict(format!("failed to wake task `{name}`: {cause}")))
        }
        Ok(_) => Ok(()),
        Err(_) => {
            let text = "the agent is stopping".to_owned();
            Err(NodeApiError { kind: ErrorKind::Unavailable, text })
        }
    }
}

/// Wakes `job`, and waits for all its tasks. Only the failure of an allocation that `counts` is an
/// error. The caller holds an [`Awake`].
async fn wake(
    client: &ClientContext,
    job: &JobKey,
    counts: &(dyn Fn(&Allocation) -> bool + Sync),
) -> Result<(), NodeApiError> {
    begin_wake(client, job, Failed::Retry).await;
    let mut tasks = Vec::new();
    for handle in instances(client, job) {
        let counts = counts(&handle.snapshot.borrow().alloc);
        tasks.extend(handle.tasks.into_iter().map(|(name, task)| settle(name, task, counts)));
    }
    futures::future::try_join_all(tasks).await.map(drop)
}

/// Wakes the project beside which a container of `compose run` is about to start.
pub(crate) async fn wake_for_one_off(client: &ClientContext, alloc: &Allocation) {
    let job = alloc.job.as_deref().filter(|job| project::is_one_off(job));
    if let Some(name) = job.and_then(|job| job_meta::project(job).text) {
        let key = JobKey::new(&alloc.namespace, name);
        let _awake = client.sleep.begin_use(&key);
        // The command may be meant to repair the service that fails.
        drop(wake(client, &key, &|_| false).await);
    }
}

impl ClientEndpoint {
    /// Keeps `job` from falling asleep on any node. It neither wakes the job nor counts as a use.
    pub fn keep_awake(&self, job: &JobKey) -> Awake {
        self.client.sleep.hold(job)
    }

    /// Like [`Self::keep_awake`], for a limited time.
    pub fn keep_awake_for(&self, job: &JobKey, time: Duration) {
        self.client.sleep.hold_for(job, time);
    }

    /// Like [`Self::keep_awake`], and a new idle period begins when the result is dropped.
    pub fn begin_use(&self, job: &JobKey) -> Awake {
        self.client.sleep.begin_use(job)
    }

    /// Begins to wake the tasks of `job` on this node. Returns whether any of them is not ready.
    pub async fn begin_wake(&self, job: &JobKey) -> bool {
        begin_wake(&self.client, job, Failed::Skip).await
    }

    /// Wakes the tasks of `job` on this node, and waits until they are ready. It does not count as
    /// a use. The tasks continue to start if the future is dropped.
    pub async fn wake(&self, job: &JobKey) -> Result<(), NodeApiError> {
        let _awake = self.keep_awake(job);
        wake(&self.client, job, &|_| true).await
    }

    /// Like [`Self::wake`] for the job of `alloc`, but only a failure of `alloc` is an error.
    pub async fn wake_alloc(&self, alloc: &Allocation) -> Result<(), NodeApiError> {
        let job = alloc.job_key();
        let _awake = self.keep_awake(&job);
        wake(&self.client, &job, &|it| it.id == alloc.id).await
    }

    /// Wakes an allocation for an operator's request, which then finds a failed task as it is.
    pub(crate) async fn wake_for_operator(&self, alloc: &str) -> Option<Awake> {
        let alloc = self.alloc(alloc).ok().filter(|it| !it.is_terminal())?;
        sleep::Settings::of(alloc.job.as_deref()?)?;
        let awake = self.begin_use(&alloc.job_key());
        drop(Box::pin(wake(&self.client, &alloc.job_key(), &|_| false)).await);
        Some(awake)
    }

    /// Returns the state of an allocation that is not stopping.
    pub fn sleep_state(&self, alloc: &str) -> Result<State, ClientError> {
        let handle = self.handles.borrow().get(alloc).cloned();
        let handle = handle.filter(|it| !it.snapshot.borrow().stopping);
        let handle = handle.ok_or_else(|| ClientError::UnknownAlloc(alloc.to_owned()))?;
        let any = |test: fn(&TaskSnapshot) -> bool| {
            handle.tasks.values().any(|task| test(&task.snapshot.borrow()))
        };
        Ok(
            if any(|task| {
                task.wake_failure.is_some() && (!task.running || task.state.paused == WAKING)
            }) {
                State::Failed
            } else if any(|task| task.state.paused == WAKING) {
                State::Waking
            } else if any(|task| task.state.paused == SLEEPING) {
                State::Sleeping
            } else {
                State::Awake
            },
        )
    }

    /// Whether a task runs, or would after a wake.
    pub fn runs_or_sleeps(&self, alloc: &str, task: &str) -> bool {
        let handles = self.handles.borrow();
        let task = handles.get(alloc).and_then(|handle| handle.tasks.get(task));
        task.is_some_and(|task| {
            let snapshot = task.snapshot.borrow();
            snapshot.running || sleep::is_task_sleeping(&snapshot.state)
        })
    }

    /// Returns the allocations that are not stopping.
    pub fn active_allocs(&self) -> Vec<Arc<Allocation>> {
        let active = |handle: &AllocHandle| {
            let snapshot = handle.snapshot.borrow();
            (!snapshot.stopping).then(|| Arc::clone(&snapshot.alloc))
        };
        self.handles.borrow().values().filter_map(active).collect()
    }
}

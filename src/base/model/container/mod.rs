//! The containers of a [project], which have Docker's life cycle.
//!
//! ```text
//!  created ── start ──▶ running ◀── pause, unpause ──▶ paused
//!     ▲                 │ ▲   ▲
//!     │ create     exit,│ │   └── restart policy ──▶ restarting
//!     │      stop, kill ▼ │ start
//!  removed ◀── remove ── exited
//! ```
//!
//! A container is a task. Its allocation stays `running` in all these states, and so keeps its
//! address, files and logs until the servers stop it.
//!
//! Pure: no I/O, clock or randomness.

pub mod hooks;
mod list;
mod record;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use stead_sys::sort::CollectMap as _;

pub use self::list::{Container, Event, Health, State, id, labels, list};
pub use self::record::{Hook, Record, push_event};
use crate::allocation::TaskPhase;
pub use crate::job_meta::{
    CREATE_META, EXPOSE_META, FILES_META, HOOKS_META, NAME_META, RESTART_META, UNDERSCORES_META,
};
use crate::{Allocation, Job, JobType, Nanos, Task, TaskGroup, TaskState, job_meta, project};

/// The keys whose change replaces no container.
pub const LIVE_META: [&str; 6] =
    [EXPOSE_META, UNDERSCORES_META, CREATE_META, FILES_META, NAME_META, RESTART_META];

/// Reason for the stop of a container's allocation when its whole job is stopped.
pub const JOB_STOPPED: &str = "alloc not needed while its job is stopped";
/// Reason for the stop of an allocation whose group an operation holds.
#[doc(hidden)]
pub const HELD: &str = "alloc not needed while an operation changes its data";
/// Start of an allocation's description that ends with its [`summary`].
pub const SUMMARY_PREFIX: &str = "Container state: ";
/// Type of the task events that report a [`Hold`], or its end.
pub const PAUSED: &str = "Paused";
/// See [`PAUSED`].
pub const UNPAUSED: &str = "Unpaused";
/// See [`PAUSED`].
pub const REMOVED: &str = "Removed";

stead_sys::text_enum! {
    /// The operator's request that keeps a container from running.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "lowercase")]
    pub enum Hold {
        /// It was placed without a start.
        Created = "created",
        /// It was stopped or killed.
        Stopped = "stopped",
        /// Its files and logs are deleted.
        Removed = "removed",
        /// Its processes are frozen.
        Paused = "paused",
    }
    /// Returns the value in [`TaskState::paused`].
    pub fn as_str;
}

impl Hold {
    /// Reads the task's hold.
    pub fn of(state: &TaskState) -> Option<Self> {
        let all = [Self::Created, Self::Stopped, Self::Removed, Self::Paused];
        all.into_iter().find(|hold| hold.as_str() == state.paused)
    }
}

/// Whether the task must have no process.
pub fn is_held_down(state: &TaskState) -> bool {
    Hold::of(state).is_some_and(|hold| hold != Hold::Paused)
}

/// A change of a container's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Action {
    /// Runs it, unless it runs.
    Start,
    /// Sends the stop signal, and SIGKILL after the timeout.
    Stop,
    /// Stops it if it runs, and starts it.
    Restart,
    /// Sends a signal. The restart policy does not apply to the exit that this causes.
    Kill,
    /// Freezes its processes.
    Pause,
    /// Thaws its processes.
    Unpause,
    /// Deletes its files and logs. It must not run.
    Remove,
    /// Replaces a removed container, without a start.
    Create,
}

/// Body of `PUT /v1/client/allocation/:id/container`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Control {
    /// Name of the task, which is that of the service.
    pub task: String,
    /// The change.
    pub action: Action,
    /// Replaces `kill_timeout` in a stop or a restart. A negative one means the longest.
    #[serde(default)]
    pub timeout: Option<Nanos>,
    /// The signal of a kill, by default SIGKILL.
    #[serde(default)]
    pub signal: Option<String>,
}

impl Control {
    /// Returns a request with the default timeout and signal.
    pub fn new(task: impl Into<String>, action: Action) -> Self {
        Self { task: task.into(), action, timeout: None, signal: None }
    }
}

/// Whether the allocation outlives its tasks. One that may be rescheduled must fail instead.
pub fn keeps_containers(alloc: &Allocation) -> bool {
    let job = alloc.job.as_deref().filter(|job| project::is_project(job));
    job.is_some_and(|job| alloc.group().is_some_and(|group| is_kept(job, group)))
}

fn is_kept(job: &Job, group: &TaskGroup) -> bool {
    job.kind == JobType::Service
        && project::is_project(job)
        && group.reschedule_policy.as_ref().is_some_and(|it| it.attempts == 0 && !it.unlimited)
        && group.tasks.iter().all(|it| it.is_container() && it.lifecycle.is_none() && !it.leader)
}

/// Whether the allocation is live, but none of its containers runs or is about to.
pub fn is_idle(alloc: &Allocation) -> bool {
    !alloc.is_terminal()
        && !alloc.task_states.is_empty()
        && alloc.task_states.values().all(|task| task.state == TaskPhase::Dead)
        && keeps_containers(alloc)
}

/// Whether a container of a live allocation has failed, and is not restarted.
pub fn has_failed(alloc: &Allocation) -> bool {
    !alloc.is_terminal()
        && alloc.task_states.values().any(|task| task.failed)
        && keeps_containers(alloc)
}

/// Returns `failed`, `exited` or the name of a hold, if `running` would misdescribe the tasks.
pub fn summary(tasks: &BTreeMap<String, TaskState>) -> Option<&'static str> {
    if tasks.values().any(|task| task.failed) {
        return Some("failed");
    }
    let is_inactive =
        |task: &TaskState| task.state == TaskPhase::Dead || Hold::of(task) == Some(Hold::Paused);
    (!tasks.is_empty() && tasks.values().all(is_inactive))
        .then(|| tasks.values().find_map(Hold::of).map_or("exited", Hold::as_str))
}

/// Returns Docker's name of a container. `replica` counts from 1.
pub fn name(job: &Job, task: &Task, replica: u64) -> String {
    let project = job_meta::project(job).text.unwrap_or(&job.id);
    let separator = if job_meta::underscores(job).is_set() { '_' } else { '-' };
    let named = job_meta::container_name(task).text.map(str::to_owned);
    named.unwrap_or_else(|| format!("{project}{separator}{}{separator}{replica}", task.name))
}

/// Returns the task states with which the allocation `name` is placed. A container that is held down
/// stays so when it is replaced. `others` are the job's allocations.
pub fn initial_states<'a>(
    job: &Job,
    group: &str,
    name: &str,
    others: impl Iterator<Item = &'a Allocation>,
) -> BTreeMap<String, TaskState> {
    let Some(group) = job.group(group).filter(|group| is_kept(job, group)) else {
        return BTreeMap::new();
    };
    let own = others.filter(|other| other.name == name && other.create_index >= job.create_index);
    let last = own.max_by_key(|other| (!other.is_terminal(), other.create_index));
    let is_created = job_meta::create(job).text == Some(job.version.to_string().as_str())
        && last.is_none_or(|last| last.version() != job.version);
    let state = |task: &Task| {
        let before = last.and_then(|last| last.task_states.get(&task.name));
        let is_started = |state| {
            last.is_some_and(|last| crate::startup::is_requested(task, last.id.as_str(), state))
        };
        let inherited =
            before.filter(|state| is_held_down(state) && !is_started(*state)).and_then(Hold::of);
        let paused = if is_created { Hold::Created } else { inherited? }.as_str().to_owned();
        Some((task.name.clone(), TaskState { paused, ..TaskState::default() }))
    };
    group.tasks.iter().filter_map(state).collect_map()
}

/// Returns the container behind a service of the group, whose name is `PROJECT-TASK[-PORT]`.
pub fn provider<'a>(alloc: &'a Allocation, service: &str) -> Option<&'a Task> {
    let provides = |task: &&Task| {
        let own = format!("{}-{}-", alloc.job_id, task.name).to_ascii_lowercase();
        format!("{service}-").starts_with(&own.replace(|c: char| !c.is_ascii_alphanumeric(), "-"))
    };
    let group = alloc.group().filter(|_| keeps_containers(alloc))?;
    group.tasks.iter().filter(provides).max_by_key(|task| task.name.len())
}

#[cfg(test)]
mod tests;

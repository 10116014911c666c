//! Commands to a task runner, and the status that it publishes.

use std::collections::BTreeMap;
use std::sync::Arc;

use stead_driver::TaskHandle;
use stead_image::Digest;
use stead_model::container::Control;
use stead_model::{Allocation, MonotonicTime, TaskState};
use stead_sys::tasks::CancellationToken;
use tokio::sync::{mpsc, oneshot, watch};

use super::event::TaskEventKind;
use super::lifecycle::ShutdownDelay;
use super::prepare::TaskSandbox;
use super::restart::ExitReason;
use crate::alloc::lifecycle::{TaskReport, TaskStatus};
use crate::error::ClientError;
use crate::halt::Target;
use crate::template::handle::{TemplateHandle, TemplateStatus};
use crate::workload::runner::CredentialsHandle;

/// Message in a task runner's mailbox.
#[derive(Debug)]
pub(crate) enum TaskCommand {
    /// The task may start.
    Release,
    /// Stop without restarting.
    Kill(ShutdownDelay),
    /// Record a task event.
    Emit(TaskEventKind),
    /// Fail without starting.
    Fail(String),
    /// Stop, then wait to be released again.
    StartOver(String),
    /// Stop and start again.
    Restart { reason: String, counted_as: ExitReason, reply: Reply },
    /// The services of the restarting task are deregistered.
    Deregistered,
    /// Send a signal.
    Signal { name: String, number: i32, reply: Reply },
    /// Record the digests of the rendered templates, by destination.
    Rendered(BTreeMap<String, String>),
    /// Record that the artifact with this index is downloaded.
    Fetched(usize),
    /// The servers updated the allocation in place.
    Update(Arc<Allocation>),
    /// Change the state of a project's container.
    Control { request: Control, reply: oneshot::Sender<super::control::Outcome> },
    /// Fall asleep or wake, and reply once the snapshot shows that.
    Sleep { step: crate::sleep::Step, reply: oneshot::Sender<()> },
    /// Reply with the process, if there is one, and do nothing until `release` is cancelled.
    Suspend { reply: oneshot::Sender<Target>, release: CancellationToken },
}

pub(crate) type Reply = oneshot::Sender<Result<(), ClientError>>;

pub(super) fn send_reply(reply: Reply, result: Result<(), ClientError>) {
    // The caller may have been cancelled.
    drop(reply.send(result));
}

/// Status that a task runner publishes.
#[derive(Debug, Clone)]
pub(crate) struct TaskSnapshot {
    /// State as reported to the servers.
    pub state: TaskState,
    /// Monotonic time of the last start.
    pub started: Option<MonotonicTime>,
    /// Status for the allocation's lifecycle.
    pub report: TaskReport,
    /// Driver handle, while there is a process.
    pub handle: Option<TaskHandle>,
    /// Whether the task accepts signals, restarts and exec sessions.
    pub running: bool,
    /// Whether a restart waits for [`TaskCommand::Deregistered`].
    pub is_deregistering: bool,
    /// Image that the task keeps in use.
    pub image: Option<Digest>,
    /// Number of its runs that the OOM killer ended since this agent started.
    pub oom_kills: u64,
    /// The reason why its last start after a sleep failed, until one succeeds.
    pub wake_failure: Option<String>,
}

impl TaskSnapshot {
    /// Whether the process that started at this time has exited.
    pub(crate) fn has_ended(&self, started_at: stead_model::Timestamp) -> bool {
        self.report.stand != TaskStatus::Running || self.state.started_at != started_at
    }

    /// Returns the status of a task whose runner has not published one yet.
    pub(super) fn waiting(state: TaskState) -> Self {
        Self {
            state,
            started: None,
            report: TaskReport { stand: TaskStatus::Waiting, rounds: 0 },
            handle: None,
            running: false,
            is_deregistering: false,
            image: None,
            oom_kills: 0,
            wake_failure: None,
        }
    }
}

/// Mailbox and status of a task runner.
#[derive(Debug, Clone)]
pub(crate) struct TaskRunnerHandle {
    pub commands: mpsc::Sender<TaskCommand>,
    pub snapshot: watch::Receiver<TaskSnapshot>,
    /// Render status, or `None` if the task has no templates.
    pub templates: Option<watch::Receiver<TemplateStatus>>,
    /// Renders the templates, for a pull before the task may start.
    pub renderer: Option<TemplateHandle>,
    /// Provides the secrets, for the same purpose.
    pub credentials: Arc<CredentialsHandle>,
    /// The allocation's network, without the task's credentials.
    pub sandbox: watch::Receiver<Arc<TaskSandbox>>,
}

impl TaskRunnerHandle {
    /// Sends a command, waiting if the mailbox is full. Does nothing if the runner has exited.
    pub(crate) async fn send(&self, command: TaskCommand) {
        drop(self.commands.send(command).await);
    }
}

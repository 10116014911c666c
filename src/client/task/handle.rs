//! Commands to a task runner, and the status that it publishes.

use std::collections::BTreeMap;
use std::sync::Arc;

use stead_driver::TaskHandle;
use stead_image::Digest;
use stead_model::{Allocation, Steady, TaskState};
use tokio::sync::{mpsc, oneshot, watch};

use super::event::Happening;
use super::lifecycle::Delay;
use super::restart::Ending;
use crate::alloc::lifecycle::Report;
use crate::error::ClientError;
use crate::template::handle::Looked;

/// Message in a task runner's mailbox.
#[derive(Debug)]
pub(crate) enum Order {
    /// The task may start.
    Open,
    /// Stop without restarting.
    Kill(Delay),
    /// Record a task event.
    Tell(Happening),
    /// Fail without starting.
    Fail(String),
    /// Stop, then wait to be released again.
    StartOver(String),
    /// Stop and start again.
    Restart { reason: String, counted_as: Ending, reply: Reply },
    /// Send a signal.
    Signal { name: String, number: i32, reply: Reply },
    /// Record the digests of the rendered templates, by destination.
    Rendered(BTreeMap<String, String>),
    /// Record that the artifact with this index is downloaded.
    Fetched(usize),
    /// The servers updated the allocation in place.
    Update(Arc<Allocation>),
}

pub(crate) type Reply = oneshot::Sender<Result<(), ClientError>>;

/// Status that a task runner publishes.
#[derive(Debug, Clone)]
pub(crate) struct View {
    /// State as reported to the servers.
    pub state: TaskState,
    /// Monotonic time of the last start.
    pub started: Option<Steady>,
    /// Status for the allocation's lifecycle.
    pub report: Report,
    /// Driver handle, while there is a process.
    pub handle: Option<TaskHandle>,
    /// Whether the task accepts signals, restarts and exec sessions.
    pub running: bool,
    /// Image that the task keeps in use.
    pub image: Option<Digest>,
}

/// Mailbox and status of a task runner.
#[derive(Debug, Clone)]
pub(crate) struct TaskLine {
    pub orders: mpsc::Sender<Order>,
    pub view: watch::Receiver<View>,
    /// Render status, or `None` if the task has no templates.
    pub templates: Option<watch::Receiver<Looked>>,
}

impl TaskLine {
    /// Sends a command, waiting if the mailbox is full. Does nothing if the runner has exited.
    pub(crate) async fn tell(&self, order: Order) {
        drop(self.orders.send(order).await);
    }
}

//! ◇ How a task is told what to do, and how it tells how it is.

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

/// What a task is told.
#[derive(Debug)]
pub(crate) enum Order {
    /// It is its turn.
    Open,
    /// Stop for good.
    Kill(Delay),
    /// Record this.
    Tell(Happening),
    /// It will never be started.
    Fail(String),
    /// Stop, and wait for its turn again.
    StartOver(String),
    /// Stop and start again.
    Restart { reason: String, counted_as: Ending, reply: Reply },
    /// Send a signal.
    Signal { name: String, number: i32, reply: Reply },
    /// It knows what its templates have written: digests by destination.
    Rendered(BTreeMap<String, String>),
    /// The artifact at this place in the job is there.
    Fetched(usize),
    /// The servers changed the allocation in place.
    Update(Arc<Allocation>),
}

pub(crate) type Reply = oneshot::Sender<Result<(), ClientError>>;

/// How a task is.
#[derive(Debug, Clone)]
pub(crate) struct View {
    /// As the servers are told.
    pub state: TaskState,
    /// When it was last started, for waits that count from then.
    pub started: Option<Steady>,
    /// As the group's order needs it.
    pub report: Report,
    /// Its process, while there is one.
    pub handle: Option<TaskHandle>,
    /// Whether a signal, a restart or an exec session makes sense.
    pub running: bool,
    /// The image that is kept for it.
    pub image: Option<Digest>,
}

/// A task's mailbox, and how it is.
#[derive(Debug, Clone)]
pub(crate) struct TaskLine {
    pub orders: mpsc::Sender<Order>,
    pub view: watch::Receiver<View>,
    /// How its templates are; none without templates.
    pub templates: Option<watch::Receiver<Looked>>,
}

impl TaskLine {
    /// Tells the task; waits when its mailbox is full. A task that is no more needs no orders.
    pub(crate) async fn tell(&self, order: Order) {
        drop(self.orders.send(order).await);
    }
}

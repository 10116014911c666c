//! Commands to an allocation runner, and the status that it publishes.

use std::collections::BTreeMap;
use std::sync::Arc;

use stead_model::{AllocCheck, Allocation};
use tokio::sync::{mpsc, oneshot, watch};

use crate::error::ClientError;
use crate::task::handle::TaskRunnerHandle;

/// Message in an allocation runner's mailbox.
#[derive(Debug)]
pub(crate) enum AllocCommand {
    /// The servers modified the allocation.
    Update(Arc<Allocation>),
    /// The node's addresses changed.
    AddressesChanged,
    /// The node was removed from the cluster. Stop the allocation, and keep its files.
    NodeRemoved,
    /// Stop the allocation and remove all its files.
    Destroy,
    /// Like `Destroy`, but keep its data for the next agent.
    Uninstall,
    /// Reply once the servers have the current status.
    Report(oneshot::Sender<()>),
    /// Restart all tasks, or the running ones, in lifecycle order.
    Restart { only_running: bool, reply: oneshot::Sender<Result<(), ClientError>> },
}

/// Status that an allocation runner publishes.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub(crate) struct AllocSnapshot {
    /// Latest version received from the servers.
    pub alloc: Arc<Allocation>,
    /// Latest status update for the servers.
    pub reported: Option<Arc<Allocation>>,
    /// ID of the cluster that assigned it.
    pub cluster: Arc<str>,
    /// Whether all tasks have stopped and the shared resources are released, so that it can be
    /// garbage-collected.
    pub ended: bool,
    /// Whether it is stopping or has stopped.
    pub stopping: bool,
    /// Whether it has been removed from the node.
    pub gone: bool,
    /// Whether it has taken over the ports of its predecessor and drained it.
    pub has_switched: bool,
    /// Latest check results, by check ID.
    pub checks: Arc<BTreeMap<String, AllocCheck>>,
}

/// Mailbox and status of an allocation runner, and the handles of its tasks.
#[derive(Debug, Clone)]
pub(crate) struct AllocHandle {
    pub commands: mpsc::Sender<AllocCommand>,
    pub snapshot: watch::Receiver<AllocSnapshot>,
    pub tasks: BTreeMap<String, TaskRunnerHandle>,
}

impl AllocHandle {
    /// Sends a command, waiting if the mailbox is full. Does nothing if the runner has exited.
    pub(crate) async fn send(&self, command: AllocCommand) {
        drop(self.commands.send(command).await);
    }
}

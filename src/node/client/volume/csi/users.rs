//! The task runners of the allocations that use CSI volumes.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use stead_model::AllocId;
use stead_model::allocation::TaskPhase;
use tokio::sync::{mpsc, watch};

use crate::task::event::TaskEventKind;
use crate::task::handle::{TaskCommand, TaskSnapshot};

/// A task runner's status and mailbox. It does not keep the runner alive.
#[derive(Debug, Clone)]
pub(super) struct TaskLink {
    pub snapshot: watch::Receiver<TaskSnapshot>,
    pub commands: mpsc::WeakSender<TaskCommand>,
}

impl TaskLink {
    /// Sends a command. It is lost if the mailbox is full or the runner has exited.
    pub(super) fn send(&self, command: TaskCommand) {
        if let Some(commands) = self.commands.upgrade() {
            drop(commands.try_send(command));
        }
    }

    fn has_runner(&self) -> bool {
        self.snapshot.has_changed().is_ok()
    }
}

/// Links by allocation. The lock is never held across an await.
#[derive(Debug, Default)]
pub(super) struct Users(Mutex<BTreeMap<AllocId, Vec<TaskLink>>>);

impl Users {
    pub(super) fn add(&self, alloc: &AllocId, link: TaskLink) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, links| links.iter().any(TaskLink::has_runner));
        all.entry(alloc.clone()).or_default().push(link);
    }

    fn of(&self, alloc: &AllocId) -> Vec<TaskLink> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.get(alloc).cloned().unwrap_or_default()
    }

    /// Returns whether a task of the allocation runs or may still start.
    pub(super) fn is_active(&self, alloc: &AllocId) -> bool {
        let is_live = |link: &TaskLink| link.snapshot.borrow().state.state != TaskPhase::Dead;
        self.of(alloc).iter().any(|link| link.has_runner() && is_live(link))
    }

    /// Records an event for every task of the allocation.
    pub(super) fn emit(&self, alloc: &AllocId, event: &TaskEventKind) {
        for link in self.of(alloc) {
            link.send(TaskCommand::Emit(event.clone()));
        }
    }
}

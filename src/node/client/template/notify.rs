//! Delivers template changes to a task: restarts it, signals it or runs scripts in it.

use std::collections::BTreeSet;

use stead_driver::TaskHandle;
use stead_model::task::ChangeScript;
use stead_model::{Nanos, Timestamp};
use tokio::sync::{mpsc, oneshot, watch};

use super::change_mode::ChangeAction;
use super::script;
use super::state::Notification;
use crate::alloc::lifecycle::TaskStatus;
use crate::task::handle::{TaskCommand, TaskSnapshot};
use crate::task::restart::ExitReason;
use crate::task::signal;

/// Maximum delay between the start of a process and its recorded start time.
const START_TIME_SLACK: Nanos = Nanos::from_millis(100);

/// Connection to the runner of the task that owns the templates.
#[derive(Debug, Clone)]
pub(super) struct Notifier {
    pub snapshot: watch::Receiver<TaskSnapshot>,
    pub commands: mpsc::WeakSender<TaskCommand>,
}

impl Notifier {
    /// Sends a command to the task runner, unless that has exited.
    pub(super) async fn send(&self, command: TaskCommand) {
        if let Some(commands) = self.commands.upgrade() {
            drop(commands.send(command).await);
        }
    }

    /// Applies a change after its splay. A stopped task reads the new files when it starts.
    pub(super) async fn deliver(mut self, notification: Notification) {
        let Notification { action, splay, unless_started_after } = notification;
        tokio::time::sleep(splay.to_std()).await;
        // A starting task got its environment before the change, possibly before a long image
        // pull, so wait until it runs. An error means that its runner has exited.
        let is_settled = |task: &TaskSnapshot| {
            task.running
                || task.report.stand != TaskStatus::Pending
                || task.state.paused == stead_model::sleep::SLEEPING
        };
        drop(self.snapshot.wait_for(is_settled).await);
        if unless_started_after.is_some_and(|time| self.started_after(time)) || !self.is_running() {
            return;
        }
        match action {
            ChangeAction::Restart => {
                let reason = "Template with change_mode restart re-rendered";
                self.restart(reason, ExitReason::Asked).await;
            }
            ChangeAction::Tell { signals, scripts } => {
                self.signal(signals).await;
                self.run_scripts(&scripts).await;
            }
        }
    }

    /// Runs the `run_on_first_render` scripts, if the task is still running.
    pub(super) async fn run_first_render_scripts(self, scripts: Vec<ChangeScript>) {
        if self.is_running() {
            self.run_scripts(&scripts).await;
        }
    }

    fn is_running(&self) -> bool {
        self.snapshot.borrow().running
    }

    /// Returns whether the task's process certainly started after `time`.
    fn started_after(&self, time: Timestamp) -> bool {
        let started = self.snapshot.borrow().handle.as_ref().and_then(TaskHandle::started_at);
        started.is_some_and(|started| Timestamp(started) > time.plus(START_TIME_SLACK))
    }

    async fn restart(&self, reason: &str, counted_as: ExitReason) {
        let (reply, _) = oneshot::channel();
        self.send(TaskCommand::Restart { reason: reason.to_owned(), counted_as, reply }).await;
    }

    async fn signal(&self, signals: BTreeSet<String>) {
        for name in signals {
            let Some(number) = signal::number(&name) else { continue };
            let (reply, _) = oneshot::channel();
            self.send(TaskCommand::Signal { name, number, reply }).await;
        }
    }

    /// Runs the scripts concurrently. A failed script with `fail_on_error` fails the task.
    async fn run_scripts(&self, scripts: &[ChangeScript]) {
        let Some(handle) = self.snapshot.borrow().handle.clone() else { return };
        let runs = scripts.iter().map(|script| script::run(&handle, script));
        for (script, result) in scripts.iter().zip(futures::future::join_all(runs).await) {
            let is_fatal = result.is_err() && script.fail_on_error;
            self.send(TaskCommand::Emit(result.unwrap_or_else(|failure| failure))).await;
            if is_fatal {
                self.restart("Template script failed", ExitReason::Hopeless).await;
            }
        }
    }
}

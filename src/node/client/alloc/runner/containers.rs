//! The duties of an allocation that outlives its containers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use stead_model::allocation::TaskPhase;
use stead_model::container::{self, Health, Hold, Record};
use stead_model::{CheckStatus, TaskState};
use tokio::sync::oneshot;

use super::Runner;
use crate::alloc::background::{Completion, tear_down};
use crate::alloc::lifecycle::Action;
use crate::task::handle::{TaskCommand, TaskRunnerHandle};
use crate::task::lifecycle::ShutdownDelay;

/// Maximum wait for the servers, which get the status later otherwise.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);

impl Runner {
    pub(super) fn all_tasks_dead(&self) -> bool {
        let is_dead =
            |task: &TaskRunnerHandle| task.snapshot.borrow().state.state == TaskPhase::Dead;
        !self.task_runners.is_empty() && self.task_runners.values().all(is_dead)
    }

    pub(super) fn keeps_containers(&self) -> bool {
        container::keeps_containers(&self.row.alloc) && !self.should_stop()
    }

    /// Returns whether a failure of the allocation would delete the files of a container.
    pub(super) fn has_container_files(&self) -> bool {
        let has_run = |task: &TaskRunnerHandle| !task.snapshot.borrow().state.started_at.is_never();
        self.keeps_containers() && self.task_runners.values().any(has_run)
    }

    /// Reports a failed setup to the tasks that wait for it, once.
    pub(super) fn report_setup_failure(&self, reason: &str) -> Vec<Action> {
        let is_informed = |task: &TaskRunnerHandle| {
            let task = task.snapshot.borrow();
            task.running || task.state.events.last().is_some_and(|it| it.display_message == reason)
        };
        if !self.keeps_containers() || self.task_runners.values().all(is_informed) {
            return Vec::new();
        }
        self.event_for_all_tasks("Setup Failure", reason)
    }

    /// Returns whether a deployment cannot expect the task to run: it is held, or had exited before.
    pub(super) fn is_resting(&self, task: &str) -> bool {
        self.task_runners.get(task).filter(|_| self.keeps_containers()).is_some_and(|task| {
            let state = &task.snapshot.borrow().state;
            let is_dead = state.state == TaskPhase::Dead;
            match Hold::of(state) {
                Some(Hold::Paused) => true,
                Some(_) if is_dead && !state.failed => true,
                Some(_) | None => is_dead && state.finished_at < self.row.since,
            }
        })
    }

    /// Adds the results of the health checks to the records of the containers.
    pub(super) fn add_health(&self, states: &mut BTreeMap<String, TaskState>) {
        for (task, state) in states.iter_mut().filter(|_| self.keeps_containers()) {
            let health = match self.services.container_health(task) {
                Some(CheckStatus::Success) => Health::Healthy,
                Some(CheckStatus::Failure) => Health::Unhealthy,
                Some(CheckStatus::Pending) => Health::Starting,
                None => continue,
            };
            Record::edit(state, self.row.alloc.create_time, |record| record.health = Some(health));
        }
    }

    /// Replies once the servers have the current status.
    pub(super) fn report_now(&mut self, reply: oneshot::Sender<()>) -> Vec<Action> {
        self.publish();
        let updates = Arc::clone(&self.updates);
        self.background.push(Box::pin(async move {
            tokio::time::timeout(REPORT_TIMEOUT, updates.delivered()).await.unwrap_or_default();
            reply.send(()).unwrap_or_default();
            Completion::Nothing
        }));
        Vec::new()
    }

    /// Releases the shared resources, and the images of the containers.
    pub(super) fn finish(&mut self) {
        let is_kept = container::keeps_containers(&self.row.alloc);
        let tasks: Vec<_> = self.task_runners.values().filter(|_| is_kept).cloned().collect();
        let args = self.setup_args();
        self.background.push(Box::pin(async move {
            for task in tasks {
                task.send(TaskCommand::Kill(ShutdownDelay::Skip)).await;
            }
            Box::pin(tear_down(args)).await
        }));
    }
}

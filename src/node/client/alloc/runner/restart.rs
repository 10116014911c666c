//! Restarts tasks, and first moves traffic away from them.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::oneshot;

use super::Runner;
use crate::alloc::background::{Completion, deregister, deregister_some};
use crate::alloc::lifecycle::{Action, Event, stop_rank};
use crate::alloc::proxy_delay;
use crate::context;
use crate::error::ClientError;
use crate::task::handle::{TaskCommand, TaskRunnerHandle};
use crate::task::restart::ExitReason;

impl Runner {
    /// Begins the restart that a user has requested.
    pub(super) fn restart(
        &mut self,
        only_running: bool,
        reply: oneshot::Sender<Result<(), ClientError>>,
    ) -> Vec<Action> {
        let mut actions = self.poll_tasks();
        let result = if self.lifecycle.is_stopping() || self.row.alloc.is_server_terminal() {
            Err(ClientError::ShouldNotRun)
        } else if only_running && self.is_setting_up {
            Err(ClientError::Busy(self.row.alloc.id.to_string()))
        } else {
            let now = context::monotonic_now();
            actions.extend(if only_running {
                self.lifecycle.restart_running("User requested running tasks to restart", now)
            } else {
                let reason = "User requested all tasks to restart".to_owned();
                self.lifecycle.step(Event::StartOver { reason }, now)
            });
            Ok(())
        };
        // The caller may have been cancelled.
        drop(reply.send(result));
        actions
    }

    /// Restarts the task of a failed check, or all tasks for an empty `name`, in the order of a stop.
    /// Each then follows its restart policy.
    pub(super) fn restart_unhealthy(&self, name: &str, reason: String) {
        let mut ranks: BTreeMap<u8, Vec<TaskRunnerHandle>> = BTreeMap::new();
        let tasks = self.row.alloc.group().into_iter().flat_map(|group| &group.tasks);
        for task in tasks.filter(|task| name.is_empty() || task.name == name) {
            let handle =
                self.task_runners.get(&task.name).filter(|it| it.snapshot.borrow().running);
            ranks.entry(stop_rank(task)).or_default().extend(handle.cloned());
        }
        self.background.push(Box::pin(async move {
            for handles in ranks.into_values() {
                let restarts = handles.into_iter().map(|it| stop_unhealthy(it, reason.clone()));
                futures::future::join_all(restarts).await;
            }
            Completion::Nothing
        }));
    }

    /// Publishes the removal of the restarting tasks' services, and lets each task continue once
    /// that has taken effect.
    pub(super) fn deregister_restarting_tasks(&mut self) {
        let mut waiting: Vec<TaskRunnerHandle> = Vec::new();
        for (task, handle) in &self.task_runners {
            let snapshot = handle.snapshot.borrow();
            let run = snapshot.state.restarts;
            if snapshot.is_deregistering && self.deregistered.insert(task.clone(), run) != Some(run)
            {
                waiting.push(handle.clone());
            }
        }
        if waiting.is_empty() {
            return;
        }
        self.publish();
        let (updates, client) = (Arc::clone(&self.updates), Arc::clone(&self.client));
        let (alloc, has_services_left) =
            (Arc::clone(&self.row.alloc), !self.row.services.is_empty());
        let in_consul = self.services.in_consul();
        self.background.push(Box::pin(async move {
            if has_services_left {
                client.consul.services_synced().await;
                deregister_some(&updates).await;
                proxy_delay::wait(&client, &alloc, &in_consul).await;
            } else {
                deregister(Some(updates), client, alloc, in_consul).await;
            }
            for handle in waiting {
                handle.send(TaskCommand::Deregistered).await;
            }
            Completion::Nothing
        }));
    }
}

/// Restarts a task, and waits for the exit of its process.
async fn stop_unhealthy(mut task: TaskRunnerHandle, reason: String) {
    let started_at = task.snapshot.borrow().state.started_at;
    let (reply, response) = oneshot::channel();
    task.send(TaskCommand::Restart { reason, counted_as: ExitReason::Unhealthy, reply }).await;
    // A task that is no longer running needs no restart.
    if matches!(response.await, Ok(Ok(()))) {
        drop(task.snapshot.wait_for(|it| it.has_ended(started_at)).await);
    }
}

//! Moves traffic away from the tasks that are about to restart.

use std::sync::Arc;

use super::Runner;
use crate::alloc::background::{Completion, deregister, deregister_some};
use crate::alloc::proxy_delay;
use crate::task::handle::{TaskCommand, TaskRunnerHandle};

impl Runner {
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

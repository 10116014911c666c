//! API operations that signal, restart and garbage-collect allocations.

use tokio::sync::oneshot;

use super::Local;
use crate::alloc::handle::Order as AllocOrder;
use crate::error::ClientError;
use crate::task::handle::{Order, TaskLine, View};
use crate::task::restart::Ending;
use crate::task::signal;

impl Local {
    /// Sends a signal to one task or to all tasks. For all tasks, the failures are collected in
    /// Nomad's multierror format.
    pub async fn signal(
        &self,
        alloc: &str,
        task: Option<&str>,
        name: &str,
    ) -> Result<(), ClientError> {
        let line = self.line(alloc)?;
        let number =
            signal::number(name).ok_or_else(|| ClientError::UnknownSignal(name.to_owned()))?;
        let send = async |line: &TaskLine| {
            let name = name.to_owned();
            ask(alloc, line, |reply| Order::Signal { name, number, reply }).await
        };
        if let Some(task) = task {
            let line = line.tasks.get(task).ok_or(ClientError::TaskNotFound)?;
            return send(line).await;
        }
        let mut failures = Vec::new();
        for (task, line) in &line.tasks {
            if let Err(error) = send(line).await {
                failures.push(format!("Failed to signal task: {task}, err: {error}"));
            }
        }
        if failures.is_empty() { Ok(()) } else { Err(ClientError::Several(failures)) }
    }

    /// Restarts one task or all running tasks. Like Nomad, returns once the old process has exited.
    pub async fn restart(&self, alloc: &str, task: Option<&str>) -> Result<(), ClientError> {
        let line = self.line(alloc)?;
        if line.view.borrow().stopping {
            return Err(ClientError::ShouldNotRun);
        }
        let restart = async |line: &TaskLine| {
            let which = if task.is_some() { "task" } else { "running tasks" };
            let reason = format!("User requested {which} to restart");
            let (counted_as, mut view) = (Ending::Asked, line.view.clone());
            let began = view.borrow().state.started_at;
            ask(alloc, line, |reply| Order::Restart { reason, counted_as, reply }).await?;
            let has_ended = |view: &View| view.handle.is_none() || view.state.started_at != began;
            // An error means that the agent is stopping. The next agent finishes the restart.
            drop(view.wait_for(has_ended).await);
            Ok(())
        };
        if let Some(task) = task {
            let unknown = || ClientError::UnknownTask(task.to_owned());
            return restart(line.tasks.get(task).ok_or_else(unknown)?).await;
        }
        for line in line.tasks.values().filter(|line| line.view.borrow().running) {
            match restart(line).await {
                // The task has just exited.
                Ok(()) | Err(ClientError::NotRunning) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Stops all tasks and starts them again in lifecycle order.
    pub async fn restart_all(&self, alloc: &str) -> Result<(), ClientError> {
        let line = self.line(alloc)?;
        let (reply, answer) = oneshot::channel();
        let reason = "User requested all tasks to restart".to_owned();
        let order = AllocOrder::StartOver { reason, reply };
        line.orders.try_send(order).map_err(|_| ClientError::Busy(alloc.to_owned()))?;
        answer.await.unwrap_or_else(|_| Err(ClientError::Stopping(alloc.to_owned())))
    }

    /// Removes a terminal allocation and its logs. Succeeds if removal is already in progress.
    pub async fn collect(&self, alloc: &str) -> Result<(), ClientError> {
        let line = self.line(alloc)?;
        let mut view = line.view.clone();
        if !view.borrow().ended {
            return Err(ClientError::NotCollectable);
        }
        line.tell(AllocOrder::Destroy).await;
        // An error means that the runner has exited, so the allocation is gone too.
        drop(view.wait_for(|view| view.gone).await);
        Ok(())
    }

    /// Removes all terminal allocations.
    pub async fn collect_all(&self) {
        let ids: Vec<String> = self.lines.borrow().keys().map(ToString::to_string).collect();
        for id in ids {
            match self.collect(&id).await {
                Ok(()) | Err(ClientError::NotCollectable | ClientError::UnknownAlloc(_)) => {}
                Err(error) => tracing::warn!(alloc = %id, %error, "failed to garbage-collect the allocation"),
            }
        }
    }
}

/// Sends a command to a task and waits for the reply. Fails with `Busy` if the mailbox is full.
async fn ask(
    alloc: &str,
    line: &TaskLine,
    order: impl FnOnce(oneshot::Sender<Result<(), ClientError>>) -> Order,
) -> Result<(), ClientError> {
    let (reply, answer) = oneshot::channel();
    line.orders.try_send(order(reply)).map_err(|_| ClientError::Busy(alloc.to_owned()))?;
    answer.await.unwrap_or_else(|_| Err(ClientError::Stopping(alloc.to_owned())))
}

//! API operations that signal, restart and garbage-collect allocations.

use std::sync::Arc;

use stead_model::allocation::TaskPhase;
use stead_model::container::{Action, Control, keeps_containers};
use stead_sys::node_api_error::NodeApiError;
use tokio::sync::oneshot;

use super::ClientEndpoint;
use crate::alloc::handle::{AllocCommand as AllocOrder, AllocHandle, AllocSnapshot};
use crate::alloc::lifecycle::stop_rank;
use crate::error::ClientError;
use crate::task::handle::{TaskCommand, TaskRunnerHandle, TaskSnapshot};
use crate::task::restart::ExitReason;
use crate::task::{built_in, control, signal};
use crate::volume::guard::WAIT_EVENT;

impl ClientEndpoint {
    /// Returns the age and the TTL of the last heartbeat. The TTL is zero before the first one.
    pub fn heartbeat(&self) -> (std::time::Duration, std::time::Duration) {
        self.client.contact.age_and_ttl()
    }

    /// Sends a signal to one task or to all tasks. For all tasks, the failures are collected in
    /// Nomad's multierror format.
    pub async fn signal(
        &self,
        alloc: &str,
        task: Option<&str>,
        name: &str,
    ) -> Result<(), ClientError> {
        let runner = self.runner(alloc)?;
        let number =
            signal::number(name).ok_or_else(|| ClientError::UnknownSignal(name.to_owned()))?;
        let _awake = self.wake_for_operator(alloc).await;
        let send = async |runner: &TaskRunnerHandle| {
            let name = name.to_owned();
            request(alloc, runner, |reply| TaskCommand::Signal { name, number, reply }).await
        };
        if let Some(task) = task {
            let runner = runner.tasks.get(task).ok_or(ClientError::TaskNotFound)?;
            return send(runner).await;
        }
        let mut failures = Vec::new();
        let spec = Arc::clone(&runner.snapshot.borrow().alloc);
        for (task, runner) in runner.tasks.iter().filter(|(task, _)| !built_in::is(&spec, task)) {
            if let Err(error) = send(runner).await {
                failures.push(format!("Failed to signal task: {task}, err: {error}"));
            }
        }
        if failures.is_empty() { Ok(()) } else { Err(ClientError::Several(failures)) }
    }

    /// Restarts one task or all running tasks. Like Nomad, returns once the old process has exited.
    pub async fn restart(&self, alloc: &str, task: Option<&str>) -> Result<(), ClientError> {
        let runner = self.runner(alloc)?;
        if runner.snapshot.borrow().stopping {
            return Err(ClientError::ShouldNotRun);
        }
        let _awake = self.wake_for_operator(alloc).await;
        let exited = exited_containers(&runner, task);
        for name in &exited {
            let started = self.control_container(alloc, &Control::new(name, Action::Restart)).await;
            started.map_err(|error| ClientError::Several(vec![error.text]))?;
        }
        if !exited.is_empty() {
            return Ok(());
        }
        if task.is_none() && has_stop_order(&runner) {
            return restart_running(alloc, &runner).await;
        }
        let restart = async |runner: &TaskRunnerHandle| {
            let which = if task.is_some() { "task" } else { "running tasks" };
            let reason = format!("User requested {which} to restart");
            let (counted_as, mut snapshot) = (ExitReason::Asked, runner.snapshot.clone());
            let started_at = snapshot.borrow().state.started_at;
            request(alloc, runner, |reply| TaskCommand::Restart { reason, counted_as, reply })
                .await?;
            let has_ended = |snapshot: &TaskSnapshot| {
                let lacks_data =
                    snapshot.state.events.last().is_some_and(|it| it.kind == WAIT_EVENT);
                snapshot.handle.is_none() || snapshot.state.started_at != started_at || lacks_data
            };
            // An error means that the agent is stopping. The next agent finishes the restart.
            drop(snapshot.wait_for(has_ended).await);
            Ok(())
        };
        if let Some(task) = task {
            let unknown = || ClientError::UnknownTask(task.to_owned());
            return restart(runner.tasks.get(task).ok_or_else(unknown)?).await;
        }
        // Restart concurrently, so that the tasks' shutdown delays do not add up.
        let mut restarts = Vec::new();
        for runner in runner.tasks.values().filter(|runner| runner.snapshot.borrow().running) {
            restarts.push(restart(runner));
        }
        for result in futures::future::join_all(restarts).await {
            match result {
                // The task has just exited.
                Ok(()) | Err(ClientError::NotRunning) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Changes the state of a project's container, and waits until the servers have the result.
    pub async fn control_container(
        &self,
        alloc: &str,
        request: &Control,
    ) -> Result<(), NodeApiError> {
        let runner = self.runner(alloc)?;
        let AllocSnapshot { alloc, stopping, .. } = runner.snapshot.borrow().clone();
        let unknown = || ClientError::UnknownTask(request.task.clone());
        let task = runner.tasks.get(&request.task).ok_or_else(unknown)?;
        if !keeps_containers(&alloc) {
            return Err(control::conflict("the task is not a container of a Compose project"));
        }
        if stopping {
            return Err(control::conflict(
                "the allocation is stopped; hint: run `stead compose up`",
            ));
        }
        let _awake = match request.action {
            Action::Start | Action::Restart | Action::Pause => {
                self.wake_for_operator(alloc.id.as_str()).await
            }
            Action::Stop | Action::Kill | Action::Unpause | Action::Remove | Action::Create => None,
        };
        let outcome = Box::pin(control::apply(&self.client, &alloc, task, request)).await;
        let (reply, reported) = oneshot::channel();
        runner.send(AllocOrder::Report(reply)).await;
        // An error means that the agent is stopping. The next one reports the status.
        reported.await.unwrap_or_default();
        outcome
    }

    /// Stops all tasks and starts them again in lifecycle order.
    pub async fn restart_all(&self, alloc: &str) -> Result<(), ClientError> {
        let _awake = self.wake_for_operator(alloc).await;
        request_restart(alloc, &self.runner(alloc)?, false).await
    }

    /// Removes a terminal allocation and its logs. Succeeds if removal is already in progress.
    pub async fn collect(&self, alloc: &str) -> Result<(), ClientError> {
        let runner = self.runner(alloc)?;
        let mut snapshot = runner.snapshot.clone();
        if !snapshot.borrow().ended {
            return Err(ClientError::NotCollectable);
        }
        runner.send(AllocOrder::Destroy).await;
        // An error means that the runner has exited, so the allocation is gone too.
        drop(snapshot.wait_for(|snapshot| snapshot.gone).await);
        Ok(())
    }

    /// Removes all terminal allocations.
    pub async fn collect_all(&self) {
        let ids: Vec<String> = self.handles.borrow().keys().map(ToString::to_string).collect();
        for id in ids {
            match self.collect(&id).await {
                Ok(()) | Err(ClientError::NotCollectable | ClientError::UnknownAlloc(_)) => {}
                Err(error) => {
                    tracing::warn!(alloc = %id, %error, "failed to garbage-collect the allocation");
                }
            }
        }
    }
}

/// Whether some of the running tasks must outlive others.
fn has_stop_order(runner: &AllocHandle) -> bool {
    let alloc = Arc::clone(&runner.snapshot.borrow().alloc);
    let running = runner.tasks.iter().filter(|(_, task)| task.snapshot.borrow().running);
    let ranks: Vec<u8> =
        running.filter_map(|(name, _)| alloc.group()?.task(name)).map(stop_rank).collect();
    !keeps_containers(&alloc) && ranks.iter().min() != ranks.iter().max()
}

async fn request_restart(
    alloc: &str,
    runner: &AllocHandle,
    only_running: bool,
) -> Result<(), ClientError> {
    let (reply, response) = oneshot::channel();
    let command = AllocOrder::Restart { only_running, reply };
    runner.commands.try_send(command).map_err(|_| ClientError::Busy(alloc.to_owned()))?;
    response.await.unwrap_or_else(|_| Err(ClientError::Stopping(alloc.to_owned())))
}

/// Restarts the running tasks in order. Returns once their processes have exited.
async fn restart_running(alloc: &str, runner: &AllocHandle) -> Result<(), ClientError> {
    let running = runner.tasks.values().map(|task| &task.snapshot).filter(|it| it.borrow().running);
    let running: Vec<_> = running.map(|it| (it.clone(), it.borrow().state.started_at)).collect();
    request_restart(alloc, runner, true).await?;
    for (mut snapshot, started_at) in running {
        // An error means that the agent is stopping.
        drop(snapshot.wait_for(|it| it.has_ended(started_at)).await);
    }
    Ok(())
}

/// Returns the container `task`, or all of the allocation, unless one of them runs.
fn exited_containers(runner: &AllocHandle, task: Option<&str>) -> Vec<String> {
    let selected = || runner.tasks.iter().filter(|(name, _)| task.is_none_or(|it| it == *name));
    let are_exited = keeps_containers(&runner.snapshot.borrow().alloc)
        && selected().all(|(_, task)| task.snapshot.borrow().state.state == TaskPhase::Dead);
    selected().filter(|_| are_exited).map(|(name, _)| name.clone()).collect()
}

/// Sends a command to a task and waits for the reply. Fails with `Busy` if the mailbox is full.
async fn request(
    alloc: &str,
    runner: &TaskRunnerHandle,
    command: impl FnOnce(oneshot::Sender<Result<(), ClientError>>) -> TaskCommand,
) -> Result<(), ClientError> {
    let (reply, response) = oneshot::channel();
    runner.commands.try_send(command(reply)).map_err(|_| ClientError::Busy(alloc.to_owned()))?;
    response.await.unwrap_or_else(|_| Err(ClientError::Stopping(alloc.to_owned())))
}

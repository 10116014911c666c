//! Changes the state of a project's container on the operator's request.

use std::sync::Arc;

use nix::sys::signal::Signal;
use stead_driver::{TaskHandle, layer, logs};
use stead_model::allocation::TaskPhase;
use stead_model::container::{Action, Control, Hold, PAUSED, REMOVED, Record, UNPAUSED};
use stead_model::{Nanos, TaskState};
use stead_sys::tasks::blocking;
use stead_sys::{error, remove_tree};
use tokio::sync::oneshot;

use super::{Event, Runner};
use crate::alloc::dir::AllocDir;
use crate::context;
use crate::error::ClientError;
use crate::journal::Entry;
use crate::task::control::{Outcome, conflict};
use crate::task::event::TaskEventKind;
use crate::task::lifecycle::{LifecycleConfig, RestartDrain, ShutdownDelay};
use crate::task::policy::{lifecycle_config, restart_drain};
use crate::task::restart::ExitReason;
use crate::task::{signal, stray_files};

const MAX_STOP_TIMEOUT: Nanos = Nanos::from_secs(24 * 3600);
const NOT_RUNNING: &str = "the container is not running";

impl Runner {
    /// Replies once the request is durable and has begun.
    pub(super) async fn control(&mut self, request: &Control, reply: oneshot::Sender<Outcome>) {
        self.finish_start().await;
        self.finish_cleanup().await;
        let mut outcome = self.begin(request).await;
        if outcome.is_ok() {
            outcome = self.commit().await;
        }
        self.finish_cleanup().await;
        self.publish();
        // The caller may have been cancelled.
        drop(reply.send(outcome));
    }

    async fn begin(&mut self, request: &Control) -> Outcome {
        if self.kept.is_none() || self.alloc.is_server_terminal() {
            return Err(conflict("the container is being replaced or removed"));
        }
        let has_process = self.lifecycle.phase() == TaskPhase::Running;
        match (request.action, self.hold()) {
            (Action::Start, Some(Hold::Paused)) => {
                Err(conflict("the container is paused; hint: run `stead compose unpause`"))
            }
            (Action::Start | Action::Restart, Some(Hold::Stopped)) if has_process => {
                Err(conflict("the container is still stopping"))
            }
            (Action::Start, None) if has_process || self.lifecycle.is_preparing() => Ok(()),
            (Action::Restart, _) if has_process => {
                self.restart(request.timeout);
                Ok(())
            }
            (Action::Start | Action::Restart, _) | (Action::Create, Some(Hold::Removed)) => {
                self.revive(request.action).await
            }
            (Action::Create, _) | (Action::Stop, Some(Hold::Created | Hold::Removed)) => Ok(()),
            (Action::Stop, _) => self.stop(request.timeout, None).await,
            (Action::Kill, _) => self.kill(request.signal.as_deref().unwrap_or("SIGKILL")).await,
            (Action::Pause, Some(Hold::Paused)) => Err(conflict("the container is already paused")),
            (Action::Pause, _) => self.set_paused(true).await,
            (Action::Unpause, Some(Hold::Paused)) => self.set_paused(false).await,
            (Action::Unpause, _) => Err(conflict("the container is not paused")),
            (Action::Remove, _) if self.is_sleeping() || self.is_waking() => {
                Err(conflict("the container is sleeping; hint: stop it first"))
            }
            (Action::Remove, _) if has_process => {
                Err(conflict("the container is running; hint: stop it first"))
            }
            (Action::Remove, _) => self.remove().await,
        }
    }

    pub(super) fn commit(&self) -> impl Future<Output = Outcome> + Send + '_ {
        let entry = Entry::Task(&self.alloc.id, &self.task, &self.row);
        let written = self.client.journal.commit(vec![entry]);
        async move { written.await.map_err(|cause| conflict(error::chain(&cause))) }
    }

    /// Applies `event` without a shutdown delay, and with `timeout` in place of `kill_timeout`.
    fn step_at_once(&mut self, event: Event, timeout: Option<Nanos>) {
        let config = lifecycle_config(&self.client, &self.alloc, &self.task);
        let kill_timeout = match timeout {
            None => config.kill_timeout,
            Some(timeout) if timeout.0 < 0 => MAX_STOP_TIMEOUT,
            Some(timeout) => timeout.min(MAX_STOP_TIMEOUT),
        };
        let actions = self.lifecycle.hasten(kill_timeout, context::step_clock());
        self.perform_all(actions);
        let shutdown_delay = Nanos::ZERO;
        self.lifecycle.set_terms(LifecycleConfig {
            kill_timeout,
            shutdown_delay,
            ..config.clone()
        });
        self.lifecycle.set_restart_drain(RestartDrain::default());
        self.step(event);
        self.lifecycle.set_terms(config);
        self.lifecycle.set_restart_drain(restart_drain(&self.alloc, &self.task));
    }

    /// `to_kill` gets SIGKILL before the stop signal can take effect.
    async fn stop(&mut self, timeout: Option<Nanos>, to_kill: Option<TaskHandle>) -> Outcome {
        if self.is_sleeping() && self.lifecycle.is_waiting() {
            self.emit(&TaskEventKind::Killed(None));
        }
        self.set_hold(Some(Hold::Stopped));
        // A full disk must not keep the operator from stopping the service that fills it.
        let committed = self.commit().await;
        // An error means that it has exited.
        drop(to_kill.map(|handle| handle.signal(Signal::SIGKILL as i32)));
        let actions = self.lifecycle.park();
        self.perform_all(actions);
        self.step_at_once(Event::Kill { because: None, delay: ShutdownDelay::Skip }, timeout);
        committed
    }

    async fn kill(&mut self, name: &str) -> Outcome {
        let unknown = || ClientError::UnknownSignal(stead_sys::text::excerpt(name));
        let number = signal::number(name).ok_or_else(unknown)?;
        if self.lifecycle.phase() == TaskPhase::Dead {
            return Err(conflict(NOT_RUNNING));
        }
        if number == Signal::SIGKILL as i32 {
            return self.stop(Some(Nanos::ZERO), self.handle.clone()).await;
        }
        self.signal(name, number)?;
        if let Some(kept) = &mut self.kept {
            kept.signaled_until =
                Some(context::monotonic_now().plus(self.lifecycle.kill_timeout()));
        }
        if self.hold() == Some(Hold::Paused) { self.set_paused(false).await } else { Ok(()) }
    }

    fn request_start(&mut self, action: Action) {
        if let Some(kept) = &mut self.kept {
            kept.is_requested = true;
        }
        self.set_hold((action == Action::Create).then_some(Hold::Created));
        self.ended_at = None;
        self.arm_hooks(action != Action::Restart);
        let actions = self.lifecycle.revive();
        self.perform_all(actions);
    }

    fn restart(&mut self, timeout: Option<Nanos>) {
        self.request_start(Action::Restart);
        let reason = "User requested the container to restart".to_owned();
        self.step_at_once(Event::Restart { reason, counted_as: ExitReason::Asked }, timeout);
    }

    async fn revive(&mut self, action: Action) -> Outcome {
        if self.hold() == Some(Hold::Removed) {
            // The previous agent may have exited during the removal.
            self.delete_files().await?;
            let generation = Record::of(&self.row.state).generation + 1;
            (self.row.state, self.started) = (TaskState::default(), None);
            Record::edit(&mut self.row.state, context::cluster_now(), |new| {
                new.generation = generation;
            });
        }
        self.request_start(action);
        Ok(())
    }

    async fn set_paused(&mut self, is_paused: bool) -> Outcome {
        let handle = self.handle.clone().filter(|_| self.lifecycle.is_running());
        let handle = handle.ok_or_else(|| conflict(NOT_RUNNING))?;
        let (result, source, verb) = if is_paused {
            (handle.pause().await, PAUSED, "pause")
        } else {
            (handle.unpause(), UNPAUSED, "unpause")
        };
        result.map_err(|cause| conflict(format!("failed to {verb} the container: {cause}")))?;
        self.set_hold(is_paused.then_some(Hold::Paused));
        self.emit(&TaskEventKind::Source { source, message: format!("Container {verb}d") });
        Ok(())
    }

    async fn remove(&mut self) -> Outcome {
        self.set_hold(Some(Hold::Removed));
        let actions = self.lifecycle.park();
        self.perform_all(actions);
        self.finish_cleanup().await;
        (self.image, self.row.image) = (None, None);
        self.row.state.started_at = stead_model::Timestamp::NEVER;
        let message = "Container removed".to_owned();
        self.emit(&TaskEventKind::Source { source: REMOVED, message });
        self.delete_files().await
    }

    fn delete_files(&self) -> impl Future<Output = Outcome> + Send + use<> {
        let (id, task) = (&self.alloc.id, self.task.clone());
        let layer = layer::dir(&self.client.task_state_dir(id.as_str(), &task));
        let log_dir = AllocDir::new(&self.client.settings.alloc_dir, id).logs();
        let delete =
            move || remove_tree::remove(&layer).and_then(|()| logs::remove(&log_dir, &task));
        let (client, alloc, task) =
            (Arc::clone(&self.client), Arc::clone(&self.alloc), self.task.clone());
        async move {
            let kept = stray_files::keep_layer(&client, &alloc, &task).await;
            let deleted = blocking(move || kept.and_then(|()| delete())).await;
            deleted.map_err(|cause| conflict(format!("failed to remove the container: {cause}")))
        }
    }
}

//! The [sleep](crate::sleep) of one task. Its lifecycle waits for a release, as in a group restart,
//! and reports that only once the task is to wake.

use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use stead_driver::TaskHandle;
use stead_model::allocation::TaskPhase;
use stead_model::sleep::{SLEEPING, Settings, WAKING, is_task_sleeping};
use stead_sys::{clock, error};

use super::container::PRE_STOP_TIME;
use super::{Action, Runner};
use crate::context;
use crate::sleep::{Step, sockets};
use crate::task::event::TaskEventKind;
use crate::task::lifecycle::{LifecycleConfig, StopReason};
use crate::task::policy::lifecycle_config;
use crate::task::{hooks, kept_layer};

const KILLED: &str = "Killed before it had shut down for its sleep; hint: check its stop signal, \
                      or raise `kill_timeout` (in Compose, `stop_grace_period`)";
const FAILURE_EVENT: &str = "Wake Failure";
/// A task without a port or a check is ready at once. An error this soon is still a failed wake.
const START_TIME: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Sleep {
    /// Whether the task wakes as soon as it has stopped.
    is_wanted: bool,
    /// The reason why the last start after a sleep failed, until one succeeds.
    failure: Option<String>,
    /// The time when the last wake succeeded.
    ready_at: Option<Instant>,
}

impl Sleep {
    /// Returns no failure while the next wake is only waiting for the stop.
    pub(super) fn failure(&self) -> Option<String> {
        self.failure.clone().filter(|_| !self.is_wanted)
    }
}

/// Whether the restart policy restarts the task. A requested restart has no reason.
fn is_retry(action: &Action) -> bool {
    matches!(action, Action::Tell(TaskEventKind::Restarting { reason, .. }) if !reason.is_empty())
}

/// Whether a process of the task has a handler for `signal`.
fn catches(handle: &TaskHandle, signal: i32) -> bool {
    let pids = handle.stats().into_iter().flat_map(|stats| stats.pids);
    let mut bits = pids.filter_map(|pid| {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        let mask = status.lines().find_map(|line| line.strip_prefix("SigCgt:"))?;
        u64::from_str_radix(mask.trim(), 16).ok()?.checked_shr(u32::try_from(signal - 1).ok()?)
    });
    bits.any(|mask| mask & 1 == 1)
}

impl Runner {
    pub(super) fn is_sleeping(&self) -> bool {
        self.row.state.paused == SLEEPING
    }

    pub(super) fn is_waking(&self) -> bool {
        self.row.state.paused == WAKING
    }

    fn note(&mut self, source: &'static str, message: impl Into<String>) {
        self.emit(&TaskEventKind::Source { source, message: message.into() });
        self.save();
    }

    pub(super) async fn on_sleep_step(&mut self, step: Step) {
        match step {
            Step::Sleep => {
                if let Err(cause) = self.fall_asleep().await {
                    self.end_sleep();
                    self.note("Awake", format!("Not sleeping: {cause}"));
                }
            }
            Step::Wake => {
                self.sleep.is_wanted = self.is_sleeping();
                if self.sleep.is_wanted && self.lifecycle.phase() == TaskPhase::Running {
                    let grace = self.lifecycle.kill_timeout();
                    let actions = self.lifecycle.hasten(grace, context::step_clock());
                    self.perform_all(actions);
                }
                self.advance_sleep().await;
            }
            Step::Finish(None) if self.is_waking() && self.lifecycle.is_running() => {
                self.sleep = Sleep { ready_at: Some(clock::monotonic()), ..Sleep::default() };
                self.end_sleep();
                self.save();
            }
            Step::Finish(Some(cause)) if self.is_waking() => {
                self.finish_start().await;
                self.fail_wake(cause);
            }
            Step::Finish(_) => {}
        }
        self.publish();
    }

    fn begin_sleep(&mut self) {
        self.sleep = Sleep::default();
        SLEEPING.clone_into(&mut self.row.state.paused);
        self.note("Sleeping", "Stopped until the next request");
    }

    async fn fall_asleep(&mut self) -> Result<(), String> {
        let is_due = self.lifecycle.is_running() && self.row.state.paused.is_empty();
        let Some(handle) = self.handle.clone().filter(|_| is_due) else { return Ok(()) };
        let found = sockets::of(handle.clone()).await;
        let found = found.map_err(|cause| format!("failed to list the task's sockets: {cause}"))?;
        kept_layer::keep_asleep(&handle.stored().state, self.image.as_ref(), &found.listening)
            .map_err(|cause| error::chain(&cause))?;
        self.begin_sleep();
        // Otherwise the next agent could take the exit for a crash.
        self.commit().await.map_err(|cause| cause.text)?;
        self.publish();
        let commands = hooks::of(&self.alloc, &self.task).pre_stop;
        let ran = hooks::exec_all(&handle, &self.credentials, &commands);
        let ran = tokio::time::timeout(PRE_STOP_TIME, ran).await;
        let failure = ran.unwrap_or_else(|_| Err("the hook timed out".to_owned())).err();
        // A hook may shut the service down, and then dies with it.
        if let Some(cause) = failure.filter(|_| handle.is_alive()) {
            return Err(format!("pre_stop: {cause}"));
        }
        let config = self.stop_config();
        // A stop thaws the task, which a backup relies on staying frozen.
        self.client.volume_access.resumed().await;
        self.stop_with(config);
        Ok(())
    }

    /// Sleep is frequent and nobody waits for it, so a task that shuts down in an orderly way gets
    /// all the time that the node allows.
    fn stop_config(&self) -> LifecycleConfig {
        let mut config = lifecycle_config(&self.client, &self.alloc, &self.task);
        if config.kill_timeout.0 > 0
            && self.handle.as_ref().is_some_and(|it| catches(it, self.row.kill_signal))
        {
            config.kill_timeout = config.kill_timeout.max(self.client.settings.max_kill_timeout);
        }
        config
    }

    fn stop_with(&mut self, config: LifecycleConfig) {
        self.lifecycle.set_terms(config);
        let actions = self.lifecycle.stop_and_wait(context::step_clock());
        self.perform_all(actions);
        self.lifecycle.set_terms(lifecycle_config(&self.client, &self.alloc, &self.task));
    }

    /// Continues the stop of a task that began to fall asleep under the previous agent.
    pub(super) fn stop_for_sleep(&mut self) {
        if self.is_sleeping() {
            let failure = self.row.state.events.last().filter(|it| it.kind == FAILURE_EVENT);
            self.sleep.failure = failure.map(|it| it.display_message.clone());
            self.stop_with(self.stop_config());
        }
    }

    /// Removes the remains of a sleeping task's process, and then begins a wake that is due.
    pub(super) async fn advance_sleep(&mut self) {
        if !self.is_sleeping() || !self.lifecycle.is_waiting() {
            return;
        }
        // After a failure, the next start retries and reports it.
        if let Some(handle) = self.handle.clone()
            && handle.destroy().await.is_ok()
        {
            (self.handle, self.row.handle, self.permit) = (None, None, None);
            self.save();
            self.publish();
        }
        if std::mem::take(&mut self.sleep.is_wanted) {
            WAKING.clone_into(&mut self.row.state.paused);
            // Each wake has all restart attempts. A waiting task has nothing to abandon.
            drop(self.lifecycle.revive());
            if self.kept.is_some() {
                self.arm_hooks(false);
            }
            self.note("Waking", "Starting after its sleep");
            self.publish();
        }
    }

    /// Puts the task back to sleep, unless it is being stopped or its job no longer sleeps.
    fn fail_wake(&mut self, mut cause: String) {
        crate::mask::in_alloc(&self.alloc.id, &mut cause);
        tracing::warn!(job = %self.alloc.job_id, task = %self.task, cause, "task failed to wake");
        self.end_sleep();
        let may_sleep = self.alloc.job.as_deref().and_then(Settings::of).is_some();
        if may_sleep && self.lifecycle.purpose() == StopReason::None {
            self.begin_sleep();
            let actions = self.lifecycle.revive();
            self.perform_all(actions);
            self.stop_with(self.stop_config());
        }
        self.note(FAILURE_EVENT, format!("Failed to wake: {cause}"));
        self.sleep.failure = Some(cause);
    }

    /// Records a failed start. The wake continues for as long as the restart policy retries.
    fn review_wake(&mut self, actions: &[Action]) {
        let Some(Action::Tell(event)) = actions.first() else { return };
        let gives_up =
            matches!(actions.last(), Some(Action::Tell(TaskEventKind::NotRestarting(_))));
        let has_exited = matches!(actions, [Action::Tell(TaskEventKind::Terminated(_))]);
        let is_early = self.sleep.ready_at.is_some_and(|at| at.elapsed() < START_TIME)
            && self.row.state.paused.is_empty();
        if (self.is_waking() && (gives_up || has_exited)) || (is_early && gives_up) {
            self.fail_wake(event.sentence());
        } else if self.is_waking() && actions.iter().any(is_retry) {
            let cause = self.sleep.failure.insert(event.sentence());
            crate::mask::in_alloc(&self.alloc.id, cause);
            if self.kept.is_some() {
                self.arm_hooks(false);
            }
        } else if !self.is_waking() && matches!(event, TaskEventKind::Started) {
            self.sleep.failure = None;
        }
    }

    /// Leaves the task to its ordinary lifecycle.
    pub(super) fn end_sleep(&mut self) {
        if is_task_sleeping(&self.row.state) {
            self.row.state.paused.clear();
        }
    }

    /// Drops the actions that describe a sleep as a restart, and ends a wake that has failed.
    pub(super) fn review_for_sleep(&mut self, actions: &mut Vec<Action>) {
        self.review_wake(actions);
        let is_dead = self.lifecycle.phase() == TaskPhase::Dead;
        if self.is_sleeping() && !is_dead {
            if let Some(Action::Tell(TaskEventKind::Terminated(exit))) = actions.first()
                && exit.signal == Signal::SIGKILL as i32
                && exit.signal != self.row.kill_signal
                && self.sleep.failure.is_none()
            {
                tracing::warn!(job = %self.alloc.job_id, task = %self.task, "task was killed while falling asleep");
                self.note("Sleep Timeout", KILLED);
            }
            actions.retain(|it| !matches!(it, Action::Tell(_) | Action::CountRestart));
        }
        if is_dead {
            if self.is_waking() {
                self.sleep.failure = Some("the task has stopped".to_owned());
            }
            if is_task_sleeping(&self.row.state) && self.kept.is_none() && self.handle.is_none() {
                (self.image, self.row.image) = (None, None);
            }
            self.end_sleep();
        }
    }
}

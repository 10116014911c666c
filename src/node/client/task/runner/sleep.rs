//! The [sleep](crate::sleep) of one task. Its lifecycle waits for a release, as in a group restart,
//! and reports that only once the task is to wake.

use nix::sys::signal::Signal;
use stead_driver::TaskHandle;
use stead_model::allocation::TaskPhase;
use stead_model::sleep::{SLEEPING, WAKING, is_task_sleeping};
use stead_sys::error;

use super::container::PRE_STOP_TIME;
use super::{Action, Runner};
use crate::context;
use crate::sleep::{Step, sockets};
use crate::task::event::TaskEventKind;
use crate::task::lifecycle::LifecycleConfig;
use crate::task::policy::lifecycle_config;
use crate::task::{hooks, kept_layer};

const KILLED: &str = "Killed before it had shut down for its sleep; hint: check its stop signal, \
                      or raise `kill_timeout` (in Compose, `stop_grace_period`)";

#[derive(Debug, Default)]
pub(super) struct Sleep {
    /// Whether the task wakes as soon as it has stopped.
    is_wanted: bool,
    /// The reason why the last wake failed, until the next start.
    pub(super) failure: Option<String>,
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
            Step::Finish(failure) if self.is_waking() => self.finish_wake(failure),
            Step::Finish(_) => {}
        }
        self.publish();
    }

    async fn fall_asleep(&mut self) -> Result<(), String> {
        let is_due = self.lifecycle.is_running() && self.row.state.paused.is_empty();
        let Some(handle) = self.handle.clone().filter(|_| is_due) else { return Ok(()) };
        let found = sockets::of(handle.clone()).await;
        let found = found.map_err(|cause| format!("failed to list the task's sockets: {cause}"))?;
        kept_layer::keep_asleep(&handle.stored().state, self.image.as_ref(), &found.listening)
            .map_err(|cause| error::chain(&cause))?;
        self.sleep = Sleep::default();
        SLEEPING.clone_into(&mut self.row.state.paused);
        self.note("Sleeping", "Stopped until the next request");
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
            if self.kept.is_some() {
                self.arm_hooks(false);
            }
            self.note("Waking", "Starting after its sleep");
            self.publish();
        }
    }

    fn finish_wake(&mut self, mut failure: Option<String>) {
        self.end_sleep();
        if let Some(cause) = &mut failure {
            crate::mask::in_alloc(&self.alloc.id, cause);
            let cause = cause.as_str();
            tracing::warn!(job = %self.alloc.job_id, task = %self.task, cause, "task failed to wake");
            self.note("Wake Failure", format!("Failed to wake: {cause}"));
        }
        self.sleep.failure = failure;
        self.save();
    }

    /// Leaves the task to its ordinary lifecycle.
    pub(super) fn end_sleep(&mut self) {
        if is_task_sleeping(&self.row.state) {
            self.row.state.paused.clear();
        }
    }

    /// Drops the actions that describe a sleep as a restart, and ends a wake that has failed.
    pub(super) fn review_for_sleep(&mut self, actions: &mut Vec<Action>) {
        let is_dead = self.lifecycle.phase() == TaskPhase::Dead;
        if self.is_sleeping() && !is_dead {
            if let Some(Action::Tell(TaskEventKind::Terminated(exit))) = actions.first()
                && exit.signal == Signal::SIGKILL as i32
                && exit.signal != self.row.kill_signal
            {
                tracing::warn!(job = %self.alloc.job_id, task = %self.task, "task was killed while falling asleep");
                self.note("Sleep Timeout", KILLED);
            }
            actions.retain(|it| !matches!(it, Action::Tell(_) | Action::CountRestart));
        }
        match actions.first() {
            Some(Action::Tell(TaskEventKind::Started)) => self.sleep.failure = None,
            Some(Action::Tell(cause))
                if self.is_waking()
                    && (self.lifecycle.has_failed() || actions.iter().any(is_retry)) =>
            {
                self.finish_wake(Some(cause.sentence()));
            }
            _ if is_dead && self.is_waking() => {
                self.sleep.failure = Some("the task has stopped".to_owned());
            }
            _ => {}
        }
        if is_dead {
            if is_task_sleeping(&self.row.state) && self.kept.is_none() && self.handle.is_none() {
                (self.image, self.row.image) = (None, None);
            }
            self.end_sleep();
        }
    }
}

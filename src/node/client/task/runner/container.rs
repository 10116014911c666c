//! Keeps the [container] of a project between its runs: its record, image and hooks.

use std::sync::Arc;
use std::time::Duration;

use stead_driver::TaskHandle;
use stead_model::allocation::TaskPhase;
use stead_model::container::{self, Hold, Hook, Record};
use stead_model::{MonotonicTime, Timestamp, job_meta};

use super::{Completion, Event, Runner};
use crate::task::event::TaskEventKind;
use crate::task::lifecycle::{ShutdownDelay, StopReason};
use crate::task::prepare::TaskRef;
use crate::task::{hooks, kept_layer};
use crate::{context, docker_api};

/// Least time for the `pre_stop` hooks when the servers stop the allocation.
pub(super) const PRE_STOP_TIME: Duration = Duration::from_mins(1);

/// The part of a container's state that an agent restart may lose.
#[derive(Debug, Default)]
pub(super) struct Kept {
    /// Whether the next start was requested, and so waits for no dependency.
    pub(super) is_requested: bool,
    /// Until this time, an exit is the result of the operator's signal.
    pub(super) signaled_until: Option<MonotonicTime>,
    /// Held by a preparation until its `pre_start` hook is gone.
    pub(super) preparation: Arc<tokio::sync::Mutex<()>>,
}

fn boot_id() -> Option<String> {
    Some(stead_driver::boot_id()).filter(|id| !id.is_empty())
}

impl Runner {
    pub(super) fn hold(&self) -> Option<Hold> {
        Hold::of(&self.row.state)
    }

    pub(super) fn set_hold(&mut self, hold: Option<Hold>) {
        hold.map_or("", Hold::as_str).clone_into(&mut self.row.state.paused);
        let stopped_in = hold.filter(|hold| *hold == Hold::Stopped).and_then(|_| boot_id());
        self.edit_record(|record| record.stopped_in = stopped_in);
    }

    pub(super) fn edit_record(&mut self, change: impl FnOnce(&mut Record)) {
        Record::edit(&mut self.row.state, self.alloc.create_time, change);
    }

    /// Makes the next start run the hooks. A restart by the policy or after a reboot runs none.
    pub(super) fn arm_hooks(&mut self, with_pre_start: bool) {
        let hooks = hooks::of(&self.alloc, &self.task);
        self.edit_record(|record| {
            record.needs_pre_start |= with_pre_start && !hooks.pre_start.is_empty();
            record.hook = (!hooks.post_start.is_empty()).then_some(Hook::Running);
        });
    }

    /// Applies the hold with which a new task was placed.
    pub(super) fn create_container(&mut self) {
        if self.kept.is_some() {
            self.set_hold(self.alloc.task_states.get(&self.task).and_then(Hold::of));
            self.arm_hooks(true);
        }
    }

    /// Continues the request that the previous agent had accepted.
    pub(super) async fn resume_container(&mut self) {
        if self.kept.is_none() {
            return;
        }
        if let Some(handle) = &self.handle {
            // Version 0.2.0 may have started it. The next start reports a failure.
            drop(kept_layer::keep(&handle.stored().state, self.image.as_ref()));
            self.describe();
        }
        let running = self.handle.clone().filter(TaskHandle::is_alive);
        match self.hold() {
            Some(Hold::Stopped) if self.starts_at_boot() => {
                self.set_hold(None);
                self.finish_cleanup().await;
                let actions = self.lifecycle.revive();
                self.perform_all(actions);
            }
            Some(Hold::Stopped) if self.lifecycle.phase() == TaskPhase::Running => {
                self.step(Event::Kill { because: None, delay: ShutdownDelay::Skip });
            }
            None if self.is_sleeping() || self.is_waking() => {
                if running.is_some() {
                    self.run_post_start();
                }
            }
            None | Some(Hold::Paused) => {
                let is_paused = match running.as_ref().filter(|handle| handle.is_paused()) {
                    Some(handle) => handle.pause().await.is_ok(),
                    None => false,
                };
                self.set_hold(is_paused.then_some(Hold::Paused));
                if running.is_some() {
                    self.run_post_start();
                }
            }
            Some(Hold::Created | Hold::Stopped | Hold::Removed) => {}
        }
    }

    fn starts_at_boot(&self) -> bool {
        let task = TaskRef::find(&self.alloc, &self.task).ok();
        let boots = Record::of(&self.row.state).stopped_in.zip(boot_id());
        task.and_then(|found| job_meta::restart(found.task).text) == Some("always")
            && boots.is_some_and(|(then, now)| then != now)
            && !self.alloc.is_terminal()
    }

    /// Waits until the remains of a dead task's process are removed.
    pub(super) async fn finish_cleanup(&mut self) {
        while self.lifecycle.phase() == TaskPhase::Dead
            && self.handle.is_some()
            && let Some(completion) = futures::StreamExt::next(&mut self.background).await
        {
            self.complete(completion);
        }
    }

    /// Records the facts that depend on the image.
    fn describe(&mut self) {
        let task = TaskRef::find(&self.alloc, &self.task).ok().map(|found| found.task);
        let config = task.and_then(|task| task.config.as_ref());
        let Some((config, image)) = config.zip(self.image.clone()) else { return };
        let (entrypoint, args) = docker_api::command_line(config, &image.config);
        self.edit_record(|record| {
            record.image_id = image.id.to_string();
            record.command =
                entrypoint.iter().chain(&args).map(|it| it.replace("$${", "${")).collect();
            record.exposed_ports =
                image.config.exposed_ports.iter().map(ToString::to_string).collect();
        });
    }

    /// Returns the event that starts a prepared task, unless it is held down.
    pub(super) fn on_prepared(&mut self) -> Option<Event> {
        let Some(kept) = &mut self.kept else { return Some(Event::Prepared) };
        kept.is_requested = false;
        if self.hold() != Some(Hold::Removed) {
            self.image = self.prepared.as_ref().and_then(|prepared| prepared.image.clone());
            self.row.image = self.image.as_ref().map(|image| image.id.to_string());
            self.describe();
        }
        if container::is_held_down(&self.row.state) {
            let actions = self.lifecycle.park();
            self.perform_all(actions);
            return None;
        }
        self.edit_record(|record| record.needs_pre_start = false);
        Some(Event::Prepared)
    }

    /// Starts the `post_start` hooks, if they are due.
    pub(super) fn run_post_start(&mut self) {
        let is_due = Record::of(&self.row.state).hook == Some(Hook::Running)
            && self.lifecycle.purpose() == StopReason::None;
        let Some(handle) = self.handle.clone().filter(|_| is_due) else { return };
        let commands = hooks::of(&self.alloc, &self.task).post_start;
        let credentials = Arc::clone(&self.credentials);
        self.background.push(Box::pin(async move {
            let failure = hooks::exec_all(&handle, &credentials, &commands).await.err();
            Completion::PostStart { run: handle.started_at().map(Timestamp), failure }
        }));
    }

    pub(super) fn on_post_start(&mut self, run: Option<Timestamp>, failure: Option<String>) {
        let current = self.handle.as_ref().and_then(TaskHandle::started_at).map(Timestamp);
        if run != current || self.lifecycle.purpose() != StopReason::None {
            return;
        }
        let failure = failure.map(|cause| format!("post_start: {cause}"));
        if let Some(message) = failure.clone() {
            self.emit(&TaskEventKind::Source { source: "Task hook failed", message });
        }
        self.edit_record(|record| record.hook = failure.map(Hook::Failed));
        self.save();
    }

    /// Records the end of the process, before the lifecycle handles it.
    pub(super) fn on_exit(&mut self, code: Option<i32>) {
        let Some(kept) = &mut self.kept else { return };
        let is_killed = kept.signaled_until.take().is_some_and(|it| context::monotonic_now() < it);
        if is_killed && self.lifecycle.is_running() {
            self.set_hold(Some(Hold::Stopped));
            self.lifecycle.expect_exit();
        } else if self.hold() == Some(Hold::Paused) {
            self.set_hold(None);
        }
        self.edit_record(|record| record.exit_code = code.map(i64::from));
    }

    /// Stops the task for good, after its `pre_stop` hooks. Their failure does not prevent that.
    pub(super) fn on_kill(&mut self, delay: ShutdownDelay) -> Option<Event> {
        let (kill, grace) = (Event::Kill { because: None, delay }, self.lifecycle.kill_timeout());
        if self.kept.take().is_none() {
            return Some(kill);
        }
        if self.handle.is_none() && !self.lifecycle.is_starting() {
            (self.image, self.row.image) = (None, None);
        }
        let actions = self.lifecycle.hasten(grace, context::step_clock());
        self.perform_all(actions);
        let commands = hooks::of(&self.alloc, &self.task).pre_stop;
        let is_due = !commands.is_empty() && self.lifecycle.is_running() && self.hold().is_none();
        let Some(handle) = self.handle.clone().filter(|_| is_due) else { return Some(kill) };
        let (credentials, id) = (Arc::clone(&self.credentials), self.alloc.id.clone());
        self.background.push(Box::pin(async move {
            let ran = hooks::exec_all(&handle, &credentials, &commands);
            let ran = tokio::time::timeout(grace.to_std().max(PRE_STOP_TIME), ran).await;
            let failure = ran.unwrap_or_else(|_| Err("the hook timed out".to_owned())).err();
            let because = failure.map(|cause| {
                tracing::warn!(alloc = %id, %cause, "pre_stop hook failed");
                TaskEventKind::Source {
                    source: "Task hook failed",
                    message: format!("pre_stop: {cause}"),
                }
            });
            Completion::BuiltIn(Event::Kill { because, delay })
        }));
        None
    }
}

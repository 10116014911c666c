//! Restarts of a running task. As in a stop, its services are deregistered and its
//! `shutdown_delay` passes before it gets the kill signal.
//!
//! ```text
//! Running ── Restart, StartOver ──▶ Deregistering ── deregistered ──▶ Delaying ──▶ Stopping
//! ```
//!
//! Pure: no I/O, clock or randomness.

use stead_model::{Nanos, Task, TaskGroup};

use super::{Action, Lifecycle, State, StepClock, StopReason};
use crate::alloc::lifecycle::{LifecycleHook, stop_rank};
use crate::task::event::TaskEventKind;
use crate::task::restart::ExitReason;

/// Maximum time to wait for the allocation runner, which has shorter timeouts of its own.
const DEREGISTER_TIMEOUT: Nanos = Nanos::from_secs(10);

/// Steps before the kill signal of a restart.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Drain {
    /// Whether the restart takes services out of the catalog.
    deregisters: bool,
    /// Time added to the task's own `shutdown_delay`.
    extra_delay: Nanos,
}

/// The part of a restart that depends on the task's group.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct RestartDrain {
    alone: Drain,
    with_group: Drain,
}

impl RestartDrain {
    /// Derives the steps for `task`. The group's delay does not apply to an auxiliary task without
    /// services that restarts alone. In a group restart, it applies to the tasks that stop first.
    pub(crate) fn of(group: &TaskGroup, task: &Task) -> Self {
        let (hook, group_delay) =
            (LifecycleHook::of(task), group.shutdown_delay.unwrap_or_default());
        let is_main = hook == LifecycleHook::Main;
        let deregisters = !task.services.is_empty() || (is_main && !group.services.is_empty());
        let extra_delay = if is_main || deregisters { group_delay } else { Nanos::ZERO };
        let is_first = group.tasks.iter().all(|other| stop_rank(other) >= stop_rank(task));
        let with_group = Drain {
            deregisters: is_first && group.all_services().next().is_some(),
            extra_delay: if is_first { group_delay } else { Nanos::ZERO },
        };
        Self { alone: Drain { deregisters, extra_delay }, with_group }
    }
}

impl Lifecycle {
    /// Sets the steps of later restarts.
    pub(crate) fn set_restart_drain(&mut self, drain: RestartDrain) {
        self.drain = drain;
    }

    /// Returns whether a restart waits for [`Self::on_deregistered`].
    pub(crate) fn is_deregistering(&self) -> bool {
        matches!(self.state, State::Deregistering { .. })
    }

    /// Returns whether the task is about to get its kill signal.
    pub(crate) fn is_draining(&self) -> bool {
        matches!(self.state, State::Deregistering { .. } | State::Delaying { .. })
    }

    /// Continues a restart once traffic has moved away from the task.
    pub(crate) fn on_deregistered(&mut self, now: StepClock) -> Vec<Action> {
        match self.state {
            State::Deregistering { delay, .. } => self.signal_after(delay, now),
            _ => Vec::new(),
        }
    }

    /// Sends the kill signal after `delay`.
    pub(super) fn signal_after(&mut self, delay: Nanos, now: StepClock) -> Vec<Action> {
        if delay.0 <= 0 {
            return self.send_signal(now);
        }
        let until = now.time.plus(delay);
        self.state = State::Delaying { until };
        vec![Action::Tell(TaskEventKind::WaitingForShutdownDelay(delay)), Action::WakeAt(until)]
    }

    /// Begins the restart that `stop_reason` describes.
    pub(super) fn begin_drain(&mut self, now: StepClock) -> Vec<Action> {
        if self.signaled_at.is_some() {
            return self.send_signal(now);
        }
        let is_group = self.stop_reason == StopReason::Over;
        let drain = if is_group { self.drain.with_group } else { self.drain.alone };
        let delay = Nanos(self.config.shutdown_delay.0.saturating_add(drain.extra_delay.0));
        if !drain.deregisters {
            return self.signal_after(delay, now);
        }
        let deadline = now.time.plus(DEREGISTER_TIMEOUT);
        self.state = State::Deregistering { deadline, delay };
        vec![Action::WakeAt(deadline)]
    }

    /// Stops a running task without a drain. It then waits for a release, and uses no attempt.
    pub(crate) fn stop_and_wait(&mut self, now: StepClock) -> Vec<Action> {
        if self.state != State::Running {
            return Vec::new();
        }
        self.stop_reason = StopReason::Over;
        self.send_signal(now)
    }

    pub(super) fn restart(
        &mut self,
        reason: String,
        counted_as: ExitReason,
        now: StepClock,
    ) -> Vec<Action> {
        if self.state != State::Running {
            return Vec::new();
        }
        self.stop_reason = StopReason::Again(counted_as);
        let mut actions = vec![Action::Tell(TaskEventKind::RestartSignaled(reason))];
        actions.extend(self.begin_drain(now));
        actions
    }

    pub(super) fn restart_group(&mut self, reason: String, now: StepClock) -> Vec<Action> {
        if self.stop_reason == StopReason::ForGood && !matches!(self.state, State::Dead { .. }) {
            return Vec::new();
        }
        self.rounds += 1;
        let task_event = Action::Tell(TaskEventKind::RestartSignaled(reason));
        match self.state {
            State::Waiting => Vec::new(),
            State::Preparing => {
                self.state = State::Waiting;
                vec![task_event, Action::Abandon]
            }
            State::Starting
            | State::Deregistering { .. }
            | State::Delaying { .. }
            | State::Stopping { .. } => {
                self.stop_reason = StopReason::Over;
                vec![task_event]
            }
            State::Running => {
                self.stop_reason = StopReason::Over;
                let mut actions = vec![task_event];
                actions.extend(self.begin_drain(now));
                actions
            }
            State::Backoff { .. } | State::Dead { .. } => {
                self.stop_reason = StopReason::None;
                self.state = State::Waiting;
                vec![task_event, Action::CountRestart]
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use stead_model::policy::RestartPolicy;
    use stead_model::{MonotonicTime, Service};

    use super::super::{Event, LifecycleConfig, ShutdownDelay};
    use super::*;
    use crate::task::restart::{OnSuccess, RestartTracker};

    fn at(secs: i64) -> StepClock {
        StepClock { time: MonotonicTime(secs * 1_000_000_000), random: 0 }
    }

    /// Returns a running task of a group with a service and a delay of 2 s, whose main task has a
    /// delay of 3 s.
    fn running(name: &str, stop_reason: StopReason) -> Lifecycle {
        let task = |name: &str| Task { name: name.to_owned(), ..Task::default() };
        let sidecar = stead_model::task::Lifecycle { hook: "prestart".to_owned(), sidecar: true };
        let group = TaskGroup {
            tasks: vec![
                Task { shutdown_delay: Nanos::from_secs(3), ..task("main") },
                Task { lifecycle: Some(sidecar), ..task("sidecar") },
            ],
            services: vec![Service::default()],
            shutdown_delay: Some(Nanos::from_secs(2)),
            ..TaskGroup::default()
        };
        let task = group.task(name).unwrap();
        let config = LifecycleConfig {
            policy: RestartPolicy::default(),
            on_success: OnSuccess::Restart,
            kill_timeout: Nanos::from_secs(5),
            shutdown_delay: task.shutdown_delay,
        };
        let mut lifecycle =
            Lifecycle::taken_over(config, RestartTracker::default(), stop_reason, None);
        lifecycle.set_restart_drain(RestartDrain::of(&group, task));
        lifecycle
    }

    fn restart() -> Event {
        Event::Restart { reason: String::new(), counted_as: ExitReason::Asked }
    }

    fn signals(lifecycle: &mut Lifecycle, event: Event, secs: i64) -> bool {
        lifecycle.step(event, at(secs)).contains(&Action::Signal)
    }

    #[test]
    fn delays_start_after_the_deregistration() {
        let start_over = || Event::StartOver { reason: String::new() };
        for (task, event) in [("main", restart()), ("main", start_over())] {
            let mut lifecycle = running(task, StopReason::None);
            assert!(!signals(&mut lifecycle, event, 0));
            assert!(lifecycle.is_deregistering() && !lifecycle.is_running());
            assert!(lifecycle.on_deregistered(at(1)).contains(&Action::WakeAt(at(6).time)));
            assert!(!signals(&mut lifecycle, Event::Tick, 5));
            assert!(signals(&mut lifecycle, Event::Tick, 6));
        }
        assert!(signals(&mut running("sidecar", StopReason::None), restart(), 0));
        assert!(signals(&mut running("sidecar", StopReason::None), start_over(), 0));
    }

    #[test]
    fn deregistration_times_out() {
        let mut lifecycle = running("main", StopReason::None);
        lifecycle.step(restart(), at(0));
        assert!(!signals(&mut lifecycle, Event::Tick, 10));
        assert!(signals(&mut lifecycle, Event::Tick, 15));
    }

    #[test]
    fn stop_without_delay_cuts_a_restart_short() {
        let kill = |delay| Event::Kill { because: None, delay };
        for (delay, expected) in [(ShutdownDelay::Observe, false), (ShutdownDelay::Skip, true)] {
            let mut lifecycle = running("main", StopReason::None);
            lifecycle.step(restart(), at(0));
            assert_eq!(signals(&mut lifecycle, kill(delay), 1), expected);
        }
    }

    #[test]
    fn next_agent_repeats_an_interrupted_drain() {
        let mut lifecycle = running("main", StopReason::Again(ExitReason::Asked));
        assert!(!lifecycle.resume(at(0)).contains(&Action::Signal));
        assert!(lifecycle.is_deregistering());
    }
}

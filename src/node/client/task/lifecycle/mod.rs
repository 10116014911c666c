//! State machine of one task.
//!
//! ```text
//!           Open            Prepared           Started
//!   Waiting ───▶ Preparing ─────────▶ Starting ───────▶ Running ◀─────────── reattached after an
//!      ▲             │ NotPrepared        │ NotStarted     │ │               agent restart
//!      │             ▼                    ▼         Exited │ │ Kill, Restart
//!      │         ┌──────────── restart policy ◀────────────┘ ▼
//!      │ delay   │                          ▲             Delaying ─── shutdown_delay ──▶ Stopping
//!      │ is over ▼                          └──────────────── Exited ──────────────────────┘ │
//!   Backoff ◀── Restart                                                 after kill_timeout: ForceKill
//!      │           │
//!      └▶ Preparing└── Complete, Fail, Stay ──▶ Dead
//!
//!   Waiting ── Fail ──▶ Dead      Running ── Lost ──▶ Preparing      (neither uses a restart attempt)
//!   any ── StartOver (group restart) ──▶ … stopped if running … ──▶ Waiting
//! ```
//!
//! A restart first waits in `Deregistering` until its services are out of the catalog; see `drain`.
//!
//! A kill is recorded in every state and overrides any other outcome. A task that the driver is
//! still starting cannot be killed, so the kill follows the start.
//!
//! Pure: no I/O, clock or randomness.

mod container;
mod drain;

use serde::{Deserialize, Serialize};
use stead_model::allocation::TaskPhase;
use stead_model::policy::RestartPolicy;
use stead_model::{MonotonicTime, Nanos};

pub(crate) use self::drain::RestartDrain;
use super::event::{Exit, TaskEventKind};
use super::restart::{ExitReason, OnSuccess, RestartDecision, RestartTracker};

/// Restart and kill settings of a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LifecycleConfig {
    /// The task's `restart` block.
    pub policy: RestartPolicy,
    /// Handling of a successful exit.
    pub on_success: OnSuccess,
    /// Time between the kill signal and SIGKILL, already capped by the node's `max_kill_timeout`.
    pub kill_timeout: Nanos,
    /// Delay before the kill signal.
    pub shutdown_delay: Nanos,
}

/// The current time, and a random number for jitter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StepClock {
    /// Monotonic time.
    pub time: MonotonicTime,
    /// New for each step.
    pub random: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum State {
    Waiting,
    Preparing,
    Starting,
    Running,
    Deregistering { deadline: MonotonicTime, delay: Nanos },
    Delaying { until: MonotonicTime },
    Stopping { force_at: MonotonicTime },
    Backoff { until: MonotonicTime },
    Dead { failed: bool },
}

/// Reason why a running task is being stopped. The variant names are part of the journal format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum StopReason {
    /// It is not being stopped.
    #[default]
    None,
    /// It restarts afterwards. The exit reason determines whether this uses a restart attempt.
    Again(ExitReason),
    /// The whole group restarts, so it returns to waiting.
    Over,
    /// It is being killed permanently.
    ForGood,
    /// The previous agent was killing it permanently. The allocation runner repeats the kill if it
    /// still applies.
    Inherited,
}

/// Input of [`Lifecycle::step`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The group's lifecycle allows the task to start.
    Open,
    /// Preparation succeeded.
    Prepared,
    /// Preparation failed.
    NotPrepared {
        /// Task event that describes the failure.
        told: TaskEventKind,
        /// Whether the error is permanent.
        hopeless: bool,
    },
    /// The driver started the task.
    Started,
    /// The driver failed to start the task.
    NotStarted {
        /// Human-readable error.
        reason: String,
        /// Whether the error is permanent.
        hopeless: bool,
    },
    /// The process exited.
    Exited(Exit),
    /// The process is gone and its exit status is unknown, for example after a reboot.
    Lost(String),
    /// The allocation's setup failed, so the task will never start.
    Fail(String),
    /// Stop the task permanently.
    Kill {
        /// Task event to record before the `Killing` event.
        because: Option<TaskEventKind>,
        /// Whether its `shutdown_delay` applies.
        delay: ShutdownDelay,
    },
    /// Stop the task and start it again.
    Restart {
        /// Human-readable reason.
        reason: String,
        /// Exit reason to apply the restart policy with.
        counted_as: ExitReason,
    },
    /// The whole group restarts. Stop the task and wait to be released again.
    StartOver {
        /// Human-readable reason.
        reason: String,
    },
    /// The timer fired.
    Tick,
}

/// Whether a killed task gets its `shutdown_delay`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShutdownDelay {
    /// Wait for the delay.
    Observe,
    /// Signal the task immediately.
    Skip,
}

/// Output of [`Lifecycle::step`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Prepare the task, then send `Prepared` or `NotPrepared`.
    Prepare,
    /// Cancel the preparation in progress. No event follows.
    Abandon,
    /// Start the task, then send `Started` or `NotStarted`. One `Exited` follows each `Started`.
    Start,
    /// Send the kill signal.
    Signal,
    /// Send SIGKILL to all its processes.
    ForceKill,
    /// Record a task event.
    Tell(TaskEventKind),
    /// Increment the task's restart count.
    CountRestart,
    /// Send `Tick` at this time, replacing any earlier timer.
    WakeAt(MonotonicTime),
}

/// Lifecycle state and restart history of one task.
#[derive(Debug, Clone)]
pub struct Lifecycle {
    state: State,
    stop_reason: StopReason,
    config: LifecycleConfig,
    tracker: RestartTracker,
    rounds: u64,
    drain: RestartDrain,
    /// Time when the previous agent sent the kill signal. It is not repeated, because many programs
    /// abort their graceful shutdown on a second signal.
    signaled_at: Option<MonotonicTime>,
}

/// Interval between SIGKILLs for a process that is stuck in the kernel.
const FORCE_KILL_RETRY_INTERVAL: Nanos = Nanos::from_secs(5);

impl Lifecycle {
    /// Creates a task that waits to be released.
    pub fn new(config: LifecycleConfig, tracker: RestartTracker) -> Self {
        Self::at(State::Waiting, config, tracker)
    }

    fn at(state: State, config: LifecycleConfig, tracker: RestartTracker) -> Self {
        Self {
            state,
            stop_reason: StopReason::None,
            config,
            tracker,
            rounds: 0,
            drain: RestartDrain::default(),
            signaled_at: None,
        }
    }

    /// Creates a task that was running under the previous agent and has been reattached. The driver
    /// reports its exit, even if that has already happened.
    ///
    /// `stop_reason` and `signaled_at` describe a stop that was in progress, which [`Self::resume`]
    /// continues.
    pub fn taken_over(
        config: LifecycleConfig,
        tracker: RestartTracker,
        stop_reason: StopReason,
        signaled_at: Option<MonotonicTime>,
    ) -> Self {
        let stop_reason =
            if stop_reason == StopReason::ForGood { StopReason::Inherited } else { stop_reason };
        Self { stop_reason, signaled_at, ..Self::at(State::Running, config, tracker) }
    }

    /// Continues a restart that the previous agent began. That agent may have exited before it sent
    /// the signal.
    pub fn resume(&mut self, now: StepClock) -> Vec<Action> {
        let is_restarting = matches!(self.stop_reason, StopReason::Again(_) | StopReason::Over);
        if self.state == State::Running && is_restarting {
            self.begin_drain(now)
        } else {
            Vec::new()
        }
    }

    /// Returns the reason for the stop in progress.
    pub fn purpose(&self) -> StopReason {
        self.stop_reason
    }

    /// Creates a task that was already dead under the previous agent.
    pub fn ended(config: LifecycleConfig, tracker: RestartTracker, failed: bool) -> Self {
        Self::at(State::Dead { failed }, config, tracker)
    }

    /// Returns the restart history.
    pub fn tracker(&self) -> &RestartTracker {
        &self.tracker
    }

    /// Returns the number of group restarts that the task has processed.
    pub fn rounds(&self) -> u64 {
        self.rounds
    }

    /// Returns whether the task is waiting to be released.
    pub fn is_waiting(&self) -> bool {
        self.state == State::Waiting
    }

    pub(crate) fn is_starting(&self) -> bool {
        self.state == State::Starting
    }

    /// Returns the time between the kill signal and SIGKILL.
    pub fn kill_timeout(&self) -> Nanos {
        self.config.kill_timeout
    }

    /// Applies the settings of an in-place update.
    pub fn set_terms(&mut self, config: LifecycleConfig) {
        self.config = config;
    }

    /// Returns Nomad's task state.
    pub fn phase(&self) -> TaskPhase {
        match self.state {
            State::Waiting | State::Preparing | State::Starting | State::Backoff { .. } => {
                TaskPhase::Pending
            }
            State::Running
            | State::Deregistering { .. }
            | State::Delaying { .. }
            | State::Stopping { .. } => TaskPhase::Running,
            State::Dead { .. } => TaskPhase::Dead,
        }
    }

    /// Returns whether the task is dead and failed.
    pub fn has_failed(&self) -> bool {
        self.state == State::Dead { failed: true }
    }

    /// Returns whether the task accepts restarts and exec sessions.
    pub fn is_running(&self) -> bool {
        self.state == State::Running
    }

    /// Returns whether a permanent kill is in progress.
    pub fn is_ending(&self) -> bool {
        self.stop_reason == StopReason::ForGood
            && matches!(self.state, State::Starting | State::Stopping { .. })
    }

    /// Applies `event` and returns the actions to perform.
    pub fn step(&mut self, event: Event, now: StepClock) -> Vec<Action> {
        match event {
            Event::Open => self.on_release(),
            Event::Prepared => self.on_prepared(),
            Event::NotPrepared { told: task_event, hopeless: fatal } => {
                self.on_start_failure(&State::Preparing, task_event, fatal, now)
            }
            Event::Started => self.on_started(now),
            Event::NotStarted { reason, hopeless: fatal } => {
                let task_event = TaskEventKind::DriverFailure(reason);
                self.on_start_failure(&State::Starting, task_event, fatal, now)
            }
            Event::Exited(exit) => self.on_exited(exit, now),
            Event::Lost(reason) => self.on_lost(reason, now),
            Event::Fail(reason) => self.fail(reason, now),
            Event::Kill { because, delay } => self.kill(because, delay, now),
            Event::Restart { reason, counted_as } => self.restart(reason, counted_as, now),
            Event::StartOver { reason } => self.restart_group(reason, now),
            Event::Tick => self.tick(now),
        }
    }

    fn on_release(&mut self) -> Vec<Action> {
        if self.state != State::Waiting {
            return Vec::new();
        }
        self.state = State::Preparing;
        vec![Action::Prepare]
    }

    fn on_prepared(&mut self) -> Vec<Action> {
        if self.state != State::Preparing {
            return Vec::new();
        }
        self.state = State::Starting;
        vec![Action::Start]
    }

    fn on_started(&mut self, now: StepClock) -> Vec<Action> {
        if self.state != State::Starting {
            return Vec::new();
        }
        self.state = State::Running;
        let mut actions = vec![Action::Tell(TaskEventKind::Started)];
        if self.stop_reason != StopReason::None {
            actions.extend(self.send_signal(now));
        }
        // The program has done no work yet. As PID 1 without a handler, it would ignore the signal.
        if self.stop_reason == StopReason::ForGood && !actions.contains(&Action::ForceKill) {
            actions.push(Action::ForceKill);
        }
        actions
    }

    fn on_start_failure(
        &mut self,
        expected: &State,
        task_event: TaskEventKind,
        fatal: bool,
        now: StepClock,
    ) -> Vec<Action> {
        if self.state != *expected {
            return Vec::new();
        }
        let mut actions = vec![Action::Tell(task_event)];
        let exit_reason = if fatal { ExitReason::Hopeless } else { ExitReason::NotStarted };
        actions.extend(self.after_exit(exit_reason, now));
        actions
    }

    fn on_exited(&mut self, exit: Exit, now: StepClock) -> Vec<Action> {
        match self.state {
            State::Running
            | State::Deregistering { .. }
            | State::Delaying { .. }
            | State::Stopping { .. } => {}
            State::Waiting
            | State::Preparing
            | State::Starting
            | State::Backoff { .. }
            | State::Dead { .. } => return Vec::new(),
        }
        let exit_reason = match self.stop_reason {
            StopReason::Again(exit_reason) => exit_reason,
            StopReason::Over => ExitReason::Asked,
            StopReason::None | StopReason::ForGood | StopReason::Inherited if exit.is_success() => {
                ExitReason::Succeeded
            }
            StopReason::None | StopReason::ForGood | StopReason::Inherited => ExitReason::Failed,
        };
        let mut actions = vec![Action::Tell(TaskEventKind::Terminated(exit))];
        actions.extend(self.after_exit(exit_reason, now));
        actions
    }

    /// Handles a lost task. This is not the task's fault, so it uses no restart attempt.
    fn on_lost(&mut self, reason: String, now: StepClock) -> Vec<Action> {
        if self.phase() != TaskPhase::Running {
            return Vec::new();
        }
        let mut actions = vec![Action::Tell(TaskEventKind::lost(reason))];
        match self.stop_reason {
            // The stop in progress is now complete.
            StopReason::ForGood | StopReason::Inherited | StopReason::Over => {
                actions.extend(self.after_exit(ExitReason::Asked, now));
            }
            StopReason::None | StopReason::Again(_) => {
                self.stop_reason = StopReason::None;
                self.state = State::Preparing;
                actions.push(Action::Prepare);
            }
        }
        actions
    }

    fn fail(&mut self, reason: String, now: StepClock) -> Vec<Action> {
        let task_event = TaskEventKind::SetupFailure(reason);
        let abandons = match self.state {
            State::Waiting | State::Backoff { .. } => None,
            State::Preparing => Some(Action::Abandon),
            State::Starting
            | State::Running
            | State::Deregistering { .. }
            | State::Delaying { .. }
            | State::Stopping { .. } => {
                return self.kill(Some(task_event), ShutdownDelay::Skip, now);
            }
            State::Dead { .. } => return Vec::new(),
        };
        self.state = State::Dead { failed: true };
        abandons.into_iter().chain([Action::Tell(task_event)]).collect()
    }

    /// Decides the next state once no process of the task is running.
    fn after_exit(&mut self, exit_reason: ExitReason, now: StepClock) -> Vec<Action> {
        match std::mem::replace(&mut self.stop_reason, StopReason::None) {
            StopReason::ForGood | StopReason::Inherited => {
                self.stop_reason = StopReason::ForGood;
                self.state = State::Dead { failed: false };
                return vec![Action::Tell(TaskEventKind::Killed(None))];
            }
            StopReason::Over => {
                self.state = State::Waiting;
                let task_event = TaskEventKind::Restarting { reason: "", delay: Nanos::ZERO };
                return vec![Action::Tell(task_event), Action::CountRestart];
            }
            StopReason::None | StopReason::Again(_) => {}
        }
        let LifecycleConfig { policy, on_success, .. } = &self.config;
        match self.tracker.decide(policy, *on_success, exit_reason, now.time, now.random) {
            RestartDecision::Complete | RestartDecision::Stay => {
                self.state = State::Dead { failed: false };
                Vec::new()
            }
            RestartDecision::Fail(reason) => {
                self.state = State::Dead { failed: true };
                vec![Action::Tell(TaskEventKind::NotRestarting(reason))]
            }
            RestartDecision::Restart { reason, delay } => {
                let task_event = Action::Tell(TaskEventKind::Restarting { reason, delay });
                if delay.0 <= 0 {
                    self.state = State::Preparing;
                    return vec![task_event, Action::CountRestart, Action::Prepare];
                }
                let until = now.time.plus(delay);
                self.state = State::Backoff { until };
                vec![task_event, Action::CountRestart, Action::WakeAt(until)]
            }
        }
    }

    fn kill(
        &mut self,
        because: Option<TaskEventKind>,
        delay: ShutdownDelay,
        now: StepClock,
    ) -> Vec<Action> {
        if self.stop_reason == StopReason::ForGood {
            // A second kill may skip the remaining shutdown delay.
            return if self.is_draining() && delay == ShutdownDelay::Skip {
                self.send_signal(now)
            } else {
                Vec::new()
            };
        }
        if matches!(self.state, State::Dead { .. }) {
            return Vec::new();
        }
        self.stop_reason = StopReason::ForGood;
        let mut actions: Vec<Action> = because.into_iter().map(Action::Tell).collect();
        let timeout = self.config.kill_timeout;
        actions.push(Action::Tell(TaskEventKind::Killing { timeout, reason: None }));
        match self.state {
            State::Waiting | State::Backoff { .. } => self.state = State::Dead { failed: false },
            State::Preparing => {
                self.state = State::Dead { failed: false };
                actions.push(Action::Abandon);
            }
            State::Starting | State::Dead { .. } | State::Stopping { .. } => {}
            State::Running | State::Deregistering { .. } | State::Delaying { .. }
                if delay == ShutdownDelay::Skip =>
            {
                actions.extend(self.send_signal(now));
            }
            // The restart in progress has the same steps.
            State::Deregistering { .. } | State::Delaying { .. } => {}
            State::Running => actions.extend(self.signal_after(self.config.shutdown_delay, now)),
        }
        actions
    }

    fn send_signal(&mut self, now: StepClock) -> Vec<Action> {
        if let Some(signaled_at) = self.signaled_at.take() {
            let force_at = signaled_at.min(now.time).plus(self.config.kill_timeout);
            self.state = State::Stopping { force_at };
            return vec![Action::WakeAt(force_at)];
        }
        let force_at = now.time.plus(self.config.kill_timeout);
        self.state = State::Stopping { force_at };
        if self.config.kill_timeout.0 <= 0 {
            let retry_at = now.time.plus(FORCE_KILL_RETRY_INTERVAL);
            self.state = State::Stopping { force_at: retry_at };
            return vec![Action::Signal, Action::ForceKill, Action::WakeAt(retry_at)];
        }
        vec![Action::Signal, Action::WakeAt(force_at)]
    }

    fn tick(&mut self, now: StepClock) -> Vec<Action> {
        match self.state {
            State::Deregistering { deadline, .. } if now.time >= deadline => {
                self.on_deregistered(now)
            }
            State::Delaying { until } if now.time >= until => self.send_signal(now),
            State::Stopping { force_at } if now.time >= force_at => {
                let retry_at = now.time.plus(FORCE_KILL_RETRY_INTERVAL);
                self.state = State::Stopping { force_at: retry_at };
                vec![Action::ForceKill, Action::WakeAt(retry_at)]
            }
            State::Backoff { until } if now.time >= until => {
                self.state = State::Preparing;
                vec![Action::Prepare]
            }
            State::Deregistering { deadline: at, .. }
            | State::Delaying { until: at }
            | State::Stopping { force_at: at }
            | State::Backoff { until: at } => vec![Action::WakeAt(at)],
            State::Waiting
            | State::Preparing
            | State::Starting
            | State::Running
            | State::Dead { .. } => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests;

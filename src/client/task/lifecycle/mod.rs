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
//! A kill is recorded in every state and overrides any other outcome. A task that the driver is
//! still starting cannot be killed, so the kill follows the start.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};
use stead_model::allocation::TaskPhase;
use stead_model::policy::RestartPolicy;
use stead_model::{Nanos, Steady};

use super::event::{Exit, Happening};
use super::restart::{Ending, OnSuccess, Tracker, Verdict};

/// Restart and kill settings of a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Terms {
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
pub struct Moment {
    /// Monotonic time.
    pub time: Steady,
    /// New for each step.
    pub random: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum State {
    Waiting,
    Preparing,
    Starting,
    Running,
    Lingering { until: Steady },
    Stopping { force_at: Steady },
    Backoff { until: Steady },
    Dead { failed: bool },
}

/// Reason why a running task is being stopped. The variant names are part of the journal format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Purpose {
    /// It is not being stopped.
    #[default]
    None,
    /// It restarts afterwards. The exit reason determines whether this uses a restart attempt.
    Again(Ending),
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
        told: Happening,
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
        because: Option<Happening>,
        /// Whether its `shutdown_delay` applies.
        delay: Delay,
    },
    /// Stop the task and start it again.
    Restart {
        /// Human-readable reason.
        reason: String,
        /// Exit reason to apply the restart policy with.
        counted_as: Ending,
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
pub enum Delay {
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
    Tell(Happening),
    /// Increment the task's restart count.
    CountRestart,
    /// Send `Tick` at this time, replacing any earlier timer.
    WakeAt(Steady),
}

/// Lifecycle state and restart history of one task.
#[derive(Debug, Clone)]
pub struct Lifecycle {
    state: State,
    purpose: Purpose,
    terms: Terms,
    tracker: Tracker,
    rounds: u64,
    /// Time when the previous agent sent the kill signal. It is not repeated, because many programs
    /// abort their graceful shutdown on a second signal.
    asked: Option<Steady>,
}

/// Interval between SIGKILLs for a process that is stuck in the kernel.
const FORCE_AGAIN: Nanos = Nanos::from_secs(5);

impl Lifecycle {
    /// Creates a task that waits to be released.
    pub fn new(terms: Terms, tracker: Tracker) -> Self {
        Self::at(State::Waiting, terms, tracker)
    }

    fn at(state: State, terms: Terms, tracker: Tracker) -> Self {
        Self { state, purpose: Purpose::None, terms, tracker, rounds: 0, asked: None }
    }

    /// Creates a task that was running under the previous agent and has been reattached. The driver
    /// reports its exit, even if that has already happened.
    ///
    /// `stop_reason` and `signaled_at` describe a stop that was in progress, which [`Self::resume`]
    /// continues.
    pub fn taken_over(
        terms: Terms,
        tracker: Tracker,
        purpose: Purpose,
        asked: Option<Steady>,
    ) -> Self {
        let purpose = if purpose == Purpose::ForGood { Purpose::Inherited } else { purpose };
        Self { purpose, asked, ..Self::at(State::Running, terms, tracker) }
    }

    /// Continues a restart that the previous agent began. That agent may have exited before it sent
    /// the signal.
    pub fn resume(&mut self, now: Moment) -> Vec<Action> {
        let is_asked = matches!(self.purpose, Purpose::Again(_) | Purpose::Over);
        if self.state == State::Running && is_asked { self.send_signal(now) } else { Vec::new() }
    }

    /// Returns the reason for the stop in progress.
    pub fn purpose(&self) -> Purpose {
        self.purpose
    }

    /// Creates a task that was already dead under the previous agent.
    pub fn ended(terms: Terms, tracker: Tracker, failed: bool) -> Self {
        Self::at(State::Dead { failed }, terms, tracker)
    }

    /// Returns the restart history.
    pub fn tracker(&self) -> &Tracker {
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

    /// Returns the time between the kill signal and SIGKILL.
    pub fn kill_timeout(&self) -> Nanos {
        self.terms.kill_timeout
    }

    /// Applies the settings of an in-place update.
    pub fn set_terms(&mut self, terms: Terms) {
        self.terms = terms;
    }

    /// Returns Nomad's task state.
    pub fn phase(&self) -> TaskPhase {
        match self.state {
            State::Waiting | State::Preparing | State::Starting | State::Backoff { .. } => {
                TaskPhase::Pending
            }
            State::Running | State::Lingering { .. } | State::Stopping { .. } => TaskPhase::Running,
            State::Dead { .. } => TaskPhase::Dead,
        }
    }

    /// Returns whether the task is dead and failed.
    pub fn has_failed(&self) -> bool {
        self.state == State::Dead { failed: true }
    }

    /// Returns whether the task accepts signals, restarts and exec sessions.
    pub fn is_running(&self) -> bool {
        self.state == State::Running
    }

    /// Returns whether a permanent kill is in progress.
    pub fn is_ending(&self) -> bool {
        self.purpose == Purpose::ForGood
            && matches!(self.state, State::Starting | State::Stopping { .. })
    }

    /// Applies `event` and returns the actions to perform.
    pub fn step(&mut self, event: Event, now: Moment) -> Vec<Action> {
        match event {
            Event::Open => self.open(),
            Event::Prepared => self.prepared(),
            Event::NotPrepared { told, hopeless } => {
                self.not_running(&State::Preparing, told, hopeless, now)
            }
            Event::Started => self.started(now),
            Event::NotStarted { reason, hopeless } => {
                let told = Happening::DriverFailure(reason);
                self.not_running(&State::Starting, told, hopeless, now)
            }
            Event::Exited(exit) => self.exited(exit, now),
            Event::Lost(reason) => self.lost(reason, now),
            Event::Fail(reason) => self.fail(reason, now),
            Event::Kill { because, delay } => self.kill(because, delay, now),
            Event::Restart { reason, counted_as } => self.restart(reason, counted_as, now),
            Event::StartOver { reason } => self.start_over(reason, now),
            Event::Tick => self.tick(now),
        }
    }

    fn open(&mut self) -> Vec<Action> {
        if self.state != State::Waiting {
            return Vec::new();
        }
        self.state = State::Preparing;
        vec![Action::Prepare]
    }

    fn prepared(&mut self) -> Vec<Action> {
        if self.state != State::Preparing {
            return Vec::new();
        }
        self.state = State::Starting;
        vec![Action::Start]
    }

    fn started(&mut self, now: Moment) -> Vec<Action> {
        if self.state != State::Starting {
            return Vec::new();
        }
        self.state = State::Running;
        let mut actions = vec![Action::Tell(Happening::Started)];
        if self.purpose != Purpose::None {
            actions.extend(self.send_signal(now));
        }
        actions
    }

    fn not_running(
        &mut self,
        expected: &State,
        told: Happening,
        hopeless: bool,
        now: Moment,
    ) -> Vec<Action> {
        if self.state != *expected {
            return Vec::new();
        }
        let mut actions = vec![Action::Tell(told)];
        let ending = if hopeless { Ending::Hopeless } else { Ending::NotStarted };
        actions.extend(self.follow(ending, now));
        actions
    }

    fn exited(&mut self, exit: Exit, now: Moment) -> Vec<Action> {
        match self.state {
            State::Running | State::Lingering { .. } | State::Stopping { .. } => {}
            State::Waiting
            | State::Preparing
            | State::Starting
            | State::Backoff { .. }
            | State::Dead { .. } => return Vec::new(),
        }
        let ending = match self.purpose {
            Purpose::Again(ending) => ending,
            Purpose::Over => Ending::Asked,
            Purpose::None | Purpose::ForGood | Purpose::Inherited if exit.is_success() => {
                Ending::Succeeded
            }
            Purpose::None | Purpose::ForGood | Purpose::Inherited => Ending::Failed,
        };
        let mut actions = vec![Action::Tell(Happening::Terminated(exit))];
        actions.extend(self.follow(ending, now));
        actions
    }

    /// Handles a lost task. This is not the task's fault, so it uses no restart attempt.
    fn lost(&mut self, reason: String, now: Moment) -> Vec<Action> {
        if self.phase() != TaskPhase::Running {
            return Vec::new();
        }
        let mut actions = vec![Action::Tell(Happening::FailedRestore(reason))];
        match self.purpose {
            // The stop in progress is now complete.
            Purpose::ForGood | Purpose::Inherited | Purpose::Over => {
                actions.extend(self.follow(Ending::Asked, now));
            }
            Purpose::None | Purpose::Again(_) => {
                self.purpose = Purpose::None;
                self.state = State::Preparing;
                actions.push(Action::Prepare);
            }
        }
        actions
    }

    fn fail(&mut self, reason: String, now: Moment) -> Vec<Action> {
        let told = Happening::SetupFailure(reason);
        let abandons = match self.state {
            State::Waiting | State::Backoff { .. } => None,
            State::Preparing => Some(Action::Abandon),
            State::Starting | State::Running | State::Lingering { .. } | State::Stopping { .. } => {
                return self.kill(Some(told), Delay::Skip, now);
            }
            State::Dead { .. } => return Vec::new(),
        };
        self.state = State::Dead { failed: true };
        abandons.into_iter().chain([Action::Tell(told)]).collect()
    }

    /// Decides the next state once no process of the task is running.
    fn follow(&mut self, ending: Ending, now: Moment) -> Vec<Action> {
        match std::mem::replace(&mut self.purpose, Purpose::None) {
            Purpose::ForGood | Purpose::Inherited => {
                self.purpose = Purpose::ForGood;
                self.state = State::Dead { failed: false };
                return vec![Action::Tell(Happening::Killed(None))];
            }
            Purpose::Over => {
                self.state = State::Waiting;
                let told = Happening::Restarting { reason: "", delay: Nanos::ZERO };
                return vec![Action::Tell(told), Action::CountRestart];
            }
            Purpose::None | Purpose::Again(_) => {}
        }
        let Terms { policy, on_success, .. } = &self.terms;
        match self.tracker.decide(policy, *on_success, ending, now.time, now.random) {
            Verdict::Complete | Verdict::Stay => {
                self.state = State::Dead { failed: false };
                Vec::new()
            }
            Verdict::Fail(reason) => {
                self.state = State::Dead { failed: true };
                vec![Action::Tell(Happening::NotRestarting(reason))]
            }
            Verdict::Restart { reason, delay } => {
                let told = Action::Tell(Happening::Restarting { reason, delay });
                if delay.0 <= 0 {
                    self.state = State::Preparing;
                    return vec![told, Action::CountRestart, Action::Prepare];
                }
                let until = now.time.plus(delay);
                self.state = State::Backoff { until };
                vec![told, Action::CountRestart, Action::WakeAt(until)]
            }
        }
    }

    fn kill(&mut self, because: Option<Happening>, delay: Delay, now: Moment) -> Vec<Action> {
        if self.purpose == Purpose::ForGood {
            // A second kill may skip the remaining shutdown delay.
            let lingers = matches!(self.state, State::Lingering { .. });
            return if lingers && delay == Delay::Skip {
                self.send_signal(now)
            } else {
                Vec::new()
            };
        }
        if matches!(self.state, State::Dead { .. }) {
            return Vec::new();
        }
        let stopping = matches!(self.purpose, Purpose::Again(_) | Purpose::Over);
        self.purpose = Purpose::ForGood;
        let mut actions: Vec<Action> = because.into_iter().map(Action::Tell).collect();
        let timeout = self.terms.kill_timeout;
        actions.push(Action::Tell(Happening::Killing { timeout, reason: None }));
        match self.state {
            State::Waiting | State::Backoff { .. } => self.state = State::Dead { failed: false },
            State::Preparing => {
                self.state = State::Dead { failed: false };
                actions.push(Action::Abandon);
            }
            State::Starting | State::Dead { .. } => {}
            State::Lingering { .. } | State::Stopping { .. } | State::Running if stopping => {}
            State::Running | State::Lingering { .. } | State::Stopping { .. } => {
                let wait = self.terms.shutdown_delay;
                if delay == Delay::Observe && wait.0 > 0 {
                    let until = now.time.plus(wait);
                    self.state = State::Lingering { until };
                    actions.push(Action::Tell(Happening::WaitingForShutdownDelay(wait)));
                    actions.push(Action::WakeAt(until));
                } else {
                    actions.extend(self.send_signal(now));
                }
            }
        }
        actions
    }

    fn restart(&mut self, reason: String, counted_as: Ending, now: Moment) -> Vec<Action> {
        if self.state != State::Running {
            return Vec::new();
        }
        self.purpose = Purpose::Again(counted_as);
        let mut actions = vec![Action::Tell(Happening::RestartSignaled(reason))];
        actions.extend(self.send_signal(now));
        actions
    }

    fn send_signal(&mut self, now: Moment) -> Vec<Action> {
        if let Some(asked) = self.asked.take() {
            let force_at = asked.min(now.time).plus(self.terms.kill_timeout);
            self.state = State::Stopping { force_at };
            return vec![Action::WakeAt(force_at)];
        }
        let force_at = now.time.plus(self.terms.kill_timeout);
        self.state = State::Stopping { force_at };
        if self.terms.kill_timeout.0 <= 0 {
            let again = now.time.plus(FORCE_AGAIN);
            self.state = State::Stopping { force_at: again };
            return vec![Action::Signal, Action::ForceKill, Action::WakeAt(again)];
        }
        vec![Action::Signal, Action::WakeAt(force_at)]
    }

    fn start_over(&mut self, reason: String, now: Moment) -> Vec<Action> {
        if self.purpose == Purpose::ForGood && !matches!(self.state, State::Dead { .. }) {
            return Vec::new();
        }
        self.rounds += 1;
        let told = Action::Tell(Happening::RestartSignaled(reason));
        match self.state {
            State::Waiting => Vec::new(),
            State::Preparing => {
                self.state = State::Waiting;
                vec![told, Action::Abandon]
            }
            State::Starting => {
                self.purpose = Purpose::Over;
                vec![told]
            }
            State::Stopping { .. } => {
                self.purpose = Purpose::Over;
                vec![told]
            }
            State::Running | State::Lingering { .. } => {
                self.purpose = Purpose::Over;
                let mut actions = vec![told];
                actions.extend(self.send_signal(now));
                actions
            }
            State::Backoff { .. } | State::Dead { .. } => {
                self.purpose = Purpose::None;
                self.state = State::Waiting;
                vec![told, Action::CountRestart]
            }
        }
    }

    fn tick(&mut self, now: Moment) -> Vec<Action> {
        match self.state {
            State::Lingering { until } if now.time >= until => self.send_signal(now),
            State::Stopping { force_at } if now.time >= force_at => {
                let again = now.time.plus(FORCE_AGAIN);
                self.state = State::Stopping { force_at: again };
                vec![Action::ForceKill, Action::WakeAt(again)]
            }
            State::Backoff { until } if now.time >= until => {
                self.state = State::Preparing;
                vec![Action::Prepare]
            }
            State::Lingering { until: at }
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

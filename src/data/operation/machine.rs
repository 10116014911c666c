//! The state machine that runs the phases of one operation.
//!
//! ```text
//!     ┌───────────────────────────────────────────────┐
//!     ▼                        success, or fallback   │
//! Acquire or Release ─▶ Perform ───────────────────▶ Journal
//!                          └─last phase─▶ Release ─▶ exit
//! ```
//!
//! A new leader creates a new machine from the journaled phase. A task that reports a failure may
//! still have had its effect.
//!
//! Pure: no I/O, clock or randomness.

use std::fmt;
use std::time::Duration;

use stead_model::{MonotonicTime, Nanos};
use stead_sys::backoff::Backoff;

use crate::Lease;
use crate::phases::{Leasing, Mode, Phase};

const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(5));
/// Time of failures after which a repeatable phase is undone, and a required one is stuck.
const RETRY_TIME: Nanos = Nanos::from_secs(30);

/// The reason why a phase did not succeed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cause {
    Failed(String),
    Cancelled,
    TimedOut,
    Interrupted,
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Failed(text) => text,
            Self::Cancelled => "an operator cancelled it",
            Self::TimedOut => "it did not finish by its deadline",
            Self::Interrupted => "it was interrupted by a restart or a change of the leader",
        })
    }
}

/// A unit of the runner's work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Task {
    /// Waits for the [`admission`], and stores the lease.
    Acquire,
    Perform,
    Journal,
    Release,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Event<P> {
    /// The first event on the leader that accepted the request.
    Requested,
    /// The first event on any other leader.
    Resumed,
    /// The task succeeded. A phase other than the last names its successor.
    Done(Option<P>),
    Failed {
        text: String,
        is_transient: bool,
    },
    /// The task was dropped at its deadline.
    TimedOut,
    /// The task was dropped while [`Machine::can_cancel`] held.
    Cancelled,
}

/// The last action of a step is `Run` or `Exit`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action<P> {
    /// Sets the phase in the journal's copy in memory.
    Enter(P, Option<Cause>),
    /// Marks the lease as stuck and raises an alert, or the reverse. Its failure is ignored.
    SetStuck(bool),
    /// Runs a task after a delay, until [`Machine::deadline`].
    Run(Task, Duration),
    Exit,
}

#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub(crate) struct Machine<P> {
    phase: P,
    task: Task,
    deadline: MonotonicTime,
    /// The time of the task's first failure, and the last delay.
    failing: Option<(MonotonicTime, Duration)>,
    /// Whether the lease is held, if this machine has acquired or released it.
    has_lease: Option<bool>,
    is_stuck: bool,
    /// Whether the last phase was performed.
    is_complete: bool,
    /// Whether the operation does without its lease in the journaled phase.
    pub(crate) is_unleased: bool,
}

impl<P: Phase> Machine<P> {
    pub(crate) fn new(phase: P) -> Self {
        Self {
            phase,
            task: Task::Perform,
            deadline: MonotonicTime::default(),
            failing: None,
            has_lease: None,
            is_stuck: false,
            is_complete: false,
            is_unleased: false,
        }
    }

    pub(crate) fn deadline(&self) -> MonotonicTime {
        self.deadline
    }

    /// Returns whether a cancellation now leads to the phase's undo.
    pub(crate) fn can_undo(&self) -> bool {
        self.fallback().is_some() && self.phase.rule().mode != Mode::Required
    }

    /// Like [`Self::can_undo`], and also holds if a stuck phase can be abandoned.
    pub(crate) fn can_cancel(&self) -> bool {
        self.can_undo() || (self.is_stuck && self.fallback().is_some())
    }

    /// A write of the journal has no fallback, because it may have been committed.
    fn fallback(&self) -> Option<P> {
        self.phase.rule().fallback.filter(|_| matches!(self.task, Task::Acquire | Task::Perform))
    }

    pub(crate) fn step(&mut self, event: Event<P>, now: MonotonicTime) -> Vec<Action<P>> {
        let mode = self.phase.rule().mode;
        match event {
            Event::Resumed if mode == Mode::Once => self.fall_back(Cause::Interrupted, now),
            Event::Requested | Event::Resumed => self.begin(now),
            Event::Done(next) => self.advance(next, now),
            Event::TimedOut => self.fall_back(Cause::TimedOut, now),
            Event::Cancelled => self.fall_back(Cause::Cancelled, now),
            Event::Failed { text, is_transient } => {
                let may_repeat = mode == Mode::Repeatable || self.task == Task::Acquire;
                if mode == Mode::Required || (may_repeat && is_transient && !self.is_overdue(now)) {
                    self.retry(now)
                } else {
                    self.fall_back(Cause::Failed(text), now)
                }
            }
        }
    }

    fn is_overdue(&self, now: MonotonicTime) -> bool {
        self.failing.is_some_and(|(since, _)| now.since(since) >= RETRY_TIME)
    }

    fn run(&mut self, task: Task, now: MonotonicTime) -> Action<P> {
        (self.task, self.failing) = (task, None);
        self.deadline = now.plus(self.phase.rule().timeout);
        Action::Run(task, Duration::ZERO)
    }

    /// Brings the lease into the state that the journaled phase needs, and then performs the phase.
    fn begin(&mut self, now: MonotonicTime) -> Vec<Action<P>> {
        let leasing = if self.is_complete || self.is_unleased {
            Leasing::Released
        } else {
            self.phase.rule().leasing
        };
        vec![match (leasing, self.has_lease) {
            (Leasing::Held, None | Some(false)) => self.run(Task::Acquire, now),
            (Leasing::Released, None | Some(true)) => self.run(Task::Release, now),
            _ if self.is_complete => Action::Exit,
            _ => self.run(Task::Perform, now),
        }]
    }

    fn advance(&mut self, next: Option<P>, now: MonotonicTime) -> Vec<Action<P>> {
        let allowed = self.phase.rule().next;
        match (self.task, next) {
            (Task::Perform, Some(next)) if allowed.contains(&next) => self.enter(next, None, now),
            (Task::Perform, None) if allowed.is_empty() => {
                self.is_complete = true;
                [vec![Action::SetStuck(false)], self.begin(now)].concat()
            }
            (Task::Perform, _) => {
                let text = format!("invalid phase {next:?} after {:?}", self.phase);
                self.step(Event::Failed { text, is_transient: false }, now)
            }
            (Task::Acquire | Task::Release, _) => {
                self.has_lease = Some(self.task == Task::Acquire);
                self.begin(now)
            }
            (Task::Journal, _) => self.begin(now),
        }
    }

    fn enter(&mut self, phase: P, cause: Option<Cause>, now: MonotonicTime) -> Vec<Action<P>> {
        (self.phase, self.is_stuck) = (phase, false);
        vec![Action::Enter(phase, cause), Action::SetStuck(false), self.run(Task::Journal, now)]
    }

    fn fall_back(&mut self, cause: Cause, now: MonotonicTime) -> Vec<Action<P>> {
        if let Some(fallback) = self.fallback() {
            return self.enter(fallback, Some(cause), now);
        }
        self.deadline = now.plus(self.phase.rule().timeout);
        self.retry(now)
    }

    fn retry(&mut self, now: MonotonicTime) -> Vec<Action<P>> {
        let (since, delay) = self.failing.unwrap_or((now, Duration::ZERO));
        let delay = RETRY_BACKOFF.after(delay);
        self.failing = Some((since, delay));
        self.is_stuck |= self.task != Task::Journal && self.is_overdue(now);
        let mark = self.is_stuck.then_some(Action::SetStuck(true));
        mark.into_iter().chain([Action::Run(self.task, delay)]).collect()
    }
}

/// The response to a request for a lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Admission {
    Granted,
    /// Operations run one at a time, because they compete for disks and links.
    Wait,
    /// A stuck operation holds a job or a volume. This is the error.
    Refused(String),
}

/// Decides on a new lease, or on the extension of one of `leases`.
pub(crate) fn admission(leases: &[Lease], wanted: &Lease) -> Admission {
    let is_new = leases.iter().all(|lease| lease.id != wanted.id);
    if is_new && leases.iter().any(|lease| !lease.is_stuck) {
        return Admission::Wait;
    }
    urgent_admission(leases, wanted)
}

/// Like [`admission`], for an operation that does not wait for those on other jobs.
pub(crate) fn urgent_admission(leases: &[Lease], wanted: &Lease) -> Admission {
    let mut others = leases.iter().filter(|lease| lease.id != wanted.id);
    let refusal = others.find_map(|lease| Some(lease.refusal(&lease.overlap(wanted)?)));
    refusal.map_or(Admission::Granted, Admission::Refused)
}

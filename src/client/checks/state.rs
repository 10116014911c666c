//! State machine of one health check: schedules probes and derives the status from their results.
//!
//! ```text
//!         Begin               Went                 Tick
//!  Idle ─────────▶ Probing ─────────▶ Waiting ─────────▶ Probing
//!   ▲                 │                  │
//!   └─────────────────┴────── End ───────┘
//!
//!  Pending ── enough consecutive passes ──▶ Success ◀────▶ Failure
//! ```
//!
//! A task needs some time to start serving, and waiting a full interval to notice would slow down
//! deployments. During the first interval, failed probes therefore do not count and are retried
//! with a short backoff.
//!
//! Pure: no I/O, clock or randomness.

use stead_model::{CheckStatus, Nanos, Steady};

/// Delay after the first failed probe during start-up. Doubles after each failure.
const SOON: Nanos = Nanos::from_millis(50);

/// Settings from the job's `check` block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Terms {
    /// Delay between probes.
    pub interval: Nanos,
    /// Consecutive passes needed for `Success`.
    pub good: i64,
    /// Consecutive failures needed for `Failure`.
    pub bad: i64,
    /// Status before the first result.
    pub initial: CheckStatus,
    /// The `check_restart` block, if any.
    pub restart: Option<Patience>,
}

/// Condition under which a failing check restarts its task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Patience {
    /// Number of consecutive failures. 0 disables restarts.
    pub limit: i64,
    /// Period after the task starts in which failures are not counted.
    pub grace: Nanos,
}

/// Input of [`Check::step`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// The checked task has started.
    Begin,
    /// A probe finished.
    Went {
        /// Sequence number from the action that started the probe.
        round: u64,
        /// Whether the probe passed.
        well: bool,
    },
    /// The timer fired.
    Tick,
    /// The checked task has stopped.
    End,
}

/// Output of [`Check::step`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Run a probe and report its result as [`Event::Went`].
    Ask {
        /// Sequence number, used to discard the results of earlier probes.
        round: u64,
    },
    /// Send `Tick` at this time.
    WakeAt(Steady),
    /// Restart the task.
    Restart,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Resting,
    Asking,
    Waiting { until: Steady },
}

/// State of one check.
#[derive(Debug, Clone)]
pub struct Check {
    terms: Terms,
    stage: Stage,
    status: CheckStatus,
    /// Time when probes first confirmed `status`. `None` while the status is only assumed.
    since: Option<Steady>,
    /// Status inherited from a previous agent or a replaced check.
    known: Option<CheckStatus>,
    /// Whether a probe has passed, or a status was inherited, since `Begin`.
    proven: bool,
    began: Steady,
    soon: Nanos,
    round: u64,
    good: i64,
    bad: i64,
    /// Consecutive failures that count towards a restart.
    strikes: i64,
}

impl Check {
    /// Creates an idle check. `inherited` is the status until the first result. It comes from the
    /// previous agent, or from the checks that this one replaces.
    pub fn new(terms: Terms, known: Option<CheckStatus>) -> Self {
        Self {
            terms,
            stage: Stage::Resting,
            status: CheckStatus::Pending,
            since: None,
            known,
            proven: false,
            began: Steady::default(),
            soon: SOON,
            round: 0,
            good: 0,
            bad: 0,
            strikes: 0,
        }
    }

    /// Continues the sequence numbers of `old`, so that its probe in flight is discarded.
    #[must_use]
    pub fn in_place_of(self, old: &Self) -> Self {
        Self { round: old.round, ..self }
    }

    /// Returns the current status.
    pub fn status(&self) -> CheckStatus {
        self.status
    }

    /// Returns the time since which probes have been passing.
    pub fn well_since(&self) -> Option<Steady> {
        self.since.filter(|_| self.status == CheckStatus::Success)
    }

    /// Applies `event` and returns the actions to perform.
    pub fn step(&mut self, event: Event, now: Steady) -> Vec<Action> {
        match (event, self.stage) {
            (Event::Begin, Stage::Resting) => self.begin(now),
            (Event::Went { round, well }, Stage::Asking) if round == self.round => {
                self.went(well, now)
            }
            (Event::Tick, Stage::Waiting { until }) if now >= until => vec![self.ask()],
            (Event::Tick, Stage::Waiting { until }) => vec![Action::WakeAt(until)],
            (Event::End, _) => {
                self.stage = Stage::Resting;
                (self.status, self.since) = (CheckStatus::Pending, None);
                Vec::new()
            }
            (Event::Begin | Event::Went { .. } | Event::Tick, _) => Vec::new(),
        }
    }

    fn begin(&mut self, now: Steady) -> Vec<Action> {
        let known = self.known.take();
        self.proven = known.is_some();
        (self.status, self.since) = (known.unwrap_or(self.terms.initial), None);
        (self.began, self.soon) = (now, SOON);
        (self.good, self.bad, self.strikes) = (0, 0, 0);
        vec![self.ask()]
    }

    fn ask(&mut self) -> Action {
        self.stage = Stage::Asking;
        self.round += 1;
        Action::Ask { round: self.round }
    }

    fn went(&mut self, well: bool, now: Steady) -> Vec<Action> {
        let young = self.began..self.began.plus(self.terms.interval);
        let starts = !self.proven && young.contains(&now);
        if !well && starts {
            let wait = self.soon.min(self.terms.interval);
            self.soon = Nanos(self.soon.0.saturating_mul(2));
            return vec![self.wait(wait, now)];
        }
        self.proven |= well;
        let mut actions = Vec::new();
        if well {
            (self.good, self.bad, self.strikes) = (self.good + 1, 0, 0);
            if self.good >= self.terms.good {
                self.set(CheckStatus::Success, now);
            }
        } else {
            (self.good, self.bad) = (0, self.bad + 1);
            if self.bad >= self.terms.bad {
                self.set(CheckStatus::Failure, now);
            }
            actions.extend(self.strike(now));
        }
        actions.push(self.wait(self.terms.interval, now));
        actions
    }

    fn strike(&mut self, now: Steady) -> Option<Action> {
        let Patience { limit, grace } = self.terms.restart.filter(|patience| patience.limit > 0)?;
        if now < self.began.plus(grace) {
            return None;
        }
        self.strikes += 1;
        (self.strikes >= limit).then(|| {
            self.strikes = 0;
            Action::Restart
        })
    }

    fn wait(&mut self, wait: Nanos, now: Steady) -> Action {
        let until = now.plus(wait);
        self.stage = Stage::Waiting { until };
        Action::WakeAt(until)
    }

    fn set(&mut self, status: CheckStatus, now: Steady) {
        if self.status != status || self.since.is_none() {
            (self.status, self.since) = (status, Some(now));
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const MILLIS: i64 = 1_000_000;
    const SECOND: Nanos = Nanos::from_secs(1);

    fn terms() -> Terms {
        let initial = CheckStatus::Pending;
        Terms { interval: SECOND, good: 0, bad: 0, initial, restart: None }
    }

    /// A check with a simulated clock.
    struct World {
        check: Check,
        now: Steady,
        restarts: usize,
    }

    impl World {
        fn new(terms: Terms, known: Option<CheckStatus>) -> Self {
            let mut world = Self { check: Check::new(terms, known), now: Steady(1), restarts: 0 };
            let actions = world.check.step(Event::Begin, world.now);
            assert_eq!(actions, [Action::Ask { round: 1 }]);
            world
        }

        /// Completes the current probe and advances to the next. Returns the delay in milliseconds.
        fn answer(&mut self, well: bool) -> i64 {
            let round = self.check.round;
            let actions = self.check.step(Event::Went { round, well }, self.now);
            self.restarts += actions.iter().filter(|action| **action == Action::Restart).count();
            let Some(Action::WakeAt(next)) = actions.last().copied() else { panic!("{actions:?}") };
            let waited = next.since(self.now).0 / MILLIS;
            assert_eq!(self.check.step(Event::Tick, self.now), [Action::WakeAt(next)]);
            self.now = next;
            assert_eq!(self.check.step(Event::Tick, next), [Action::Ask { round: round + 1 }]);
            waited
        }
    }

    #[test]
    fn what_starts_is_asked_again_soon_and_has_not_failed() {
        let mut world = World::new(terms(), None);
        let waits: Vec<i64> = (0..4).map(|_| world.answer(false)).collect();
        assert_eq!(waits, [50, 100, 200, 400]);
        assert_eq!(world.check.status(), CheckStatus::Pending);
        assert_eq!(world.answer(true), 1000);
        assert_eq!(world.check.status(), CheckStatus::Success);
        world.answer(false);
        assert_eq!(world.check.status(), CheckStatus::Failure);
        assert_eq!(world.check.well_since(), None);
    }

    #[test]
    fn so_many_answers_in_a_row_make_the_difference() {
        let mut world = World::new(Terms { good: 2, bad: 3, ..terms() }, None);
        world.answer(true);
        assert_eq!(world.check.status(), CheckStatus::Pending);
        world.answer(true);
        assert_eq!(world.check.status(), CheckStatus::Success);
        for well in [false, false, true, false, false] {
            world.answer(well);
            assert_eq!(world.check.status(), CheckStatus::Success);
        }
        world.answer(false);
        assert_eq!(world.check.status(), CheckStatus::Failure);
    }

    #[test]
    fn what_was_well_under_the_last_agent_stays_so_until_it_fails() {
        let mut world = World::new(terms(), Some(CheckStatus::Success));
        assert_eq!((world.check.status(), world.check.well_since()), (CheckStatus::Success, None));
        world.answer(true);
        assert_eq!(world.check.well_since(), Some(Steady(1)));
        assert_eq!(world.answer(false), 1000);
        assert_eq!(world.check.status(), CheckStatus::Failure);
    }

    #[test]
    fn a_task_is_started_again_after_its_grace_and_so_many_failures() {
        let restart = Some(Patience { limit: 2, grace: Nanos::from_secs(3) });
        let mut world = World::new(Terms { restart, ..terms() }, None);
        world.answer(true);
        let mut after = 0;
        while world.restarts == 0 {
            world.answer(false);
            after += 1;
        }
        // The failures at 1 s and 2 s are within the grace period.
        assert_eq!(after, 4);
    }

    #[test]
    fn an_answer_that_comes_late_says_nothing() {
        let mut world = World::new(terms(), None);
        world.check.step(Event::End, world.now);
        world.check.step(Event::Begin, world.now);
        let late = Event::Went { round: 1, well: true };
        assert!(world.check.step(late, world.now).is_empty());
        assert_eq!(world.check.status(), CheckStatus::Pending);
    }

    proptest! {
        #[test]
        fn it_always_asks_or_waits_while_something_runs(
            answers in proptest::collection::vec(any::<bool>(), 0..60), good in 0..4i64, bad in 0..4i64,
        ) {
            let mut world = World::new(Terms { good, bad, ..terms() }, None);
            for well in answers {
                let waited = world.answer(well);
                prop_assert!((50..=1000).contains(&waited));
            }
        }
    }
}

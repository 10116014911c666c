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

use std::time::Duration;

use stead_model::{CheckStatus, MonotonicTime, Nanos};
use stead_sys::backoff::Backoff;

/// Delay after the first failed probe during start-up. Doubles after each failure.
const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(2);

/// Settings from the job's `check` block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckConfig {
    /// Delay between probes.
    pub interval: Nanos,
    /// Consecutive passes needed for `Success`.
    pub good: i64,
    /// Consecutive failures needed for `Failure`.
    pub bad: i64,
    /// Status before the first result.
    pub initial: CheckStatus,
    /// The `check_restart` block, if any.
    pub restart: Option<RestartThreshold>,
}

/// Condition under which a failing check restarts its task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RestartThreshold {
    /// Number of consecutive failures. 0 disables restarts.
    pub limit: i64,
    /// Period after the task starts in which failures are not counted.
    pub grace: Nanos,
}

/// Docker's `start_period`, in which failures do not count until the check has succeeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StartPeriod {
    pub(crate) length: Nanos,
    /// The longest delay between its probes.
    pub(crate) interval: Nanos,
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
    WakeAt(MonotonicTime),
    /// Restart the task.
    Restart,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Idle,
    Probing,
    Waiting { until: MonotonicTime },
}

/// State of one check.
#[derive(Debug, Clone)]
pub struct Check {
    config: CheckConfig,
    stage: Stage,
    status: CheckStatus,
    /// Time when probes first confirmed `status`. `None` while the status is only assumed.
    since: Option<MonotonicTime>,
    /// Status inherited from a previous agent or a replaced check.
    inherited: Option<CheckStatus>,
    /// Whether a probe has passed, or a status was inherited, since `Begin`.
    has_passed: bool,
    started_at: MonotonicTime,
    /// Replaces the first interval as the time for start-up.
    pub(crate) start_period: Option<StartPeriod>,
    /// Start of the latest probe.
    probed_at: MonotonicTime,
    /// The latest delay during start-up.
    backoff: Duration,
    round: u64,
    good: i64,
    bad: i64,
    /// Consecutive failures that count towards a restart.
    strikes: i64,
}

impl Check {
    /// Creates an idle check. `inherited` is the status until the first result. It comes from the
    /// previous agent, or from the checks that this one replaces.
    pub fn new(config: CheckConfig, inherited: Option<CheckStatus>) -> Self {
        Self {
            config,
            stage: Stage::Idle,
            status: CheckStatus::Pending,
            since: None,
            inherited,
            has_passed: false,
            started_at: MonotonicTime::default(),
            start_period: None,
            probed_at: MonotonicTime::default(),
            backoff: Duration::ZERO,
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
    pub fn well_since(&self) -> Option<MonotonicTime> {
        self.since.filter(|_| self.status == CheckStatus::Success)
    }

    /// Applies `event` and returns the actions to perform.
    pub fn step(&mut self, event: Event, now: MonotonicTime) -> Vec<Action> {
        match (event, self.stage) {
            (Event::Begin, Stage::Idle) => self.begin(now),
            (Event::Went { round, well }, Stage::Probing) if round == self.round => {
                self.on_result(well, now)
            }
            (Event::Tick, Stage::Waiting { until }) if now >= until => vec![self.start_probe(now)],
            (Event::Tick, Stage::Waiting { until }) => vec![Action::WakeAt(until)],
            (Event::End, _) => {
                // After a reboot, the inherited status is that of a process that is gone.
                (self.stage, self.inherited) = (Stage::Idle, None);
                (self.status, self.since) = (CheckStatus::Pending, None);
                Vec::new()
            }
            (Event::Begin | Event::Went { .. } | Event::Tick, _) => Vec::new(),
        }
    }

    /// Suspends the probes of a sleeping task. The check passes until a later probe fails.
    pub(crate) fn rest(&mut self, now: MonotonicTime) {
        (self.stage, self.inherited) = (Stage::Idle, Some(CheckStatus::Success));
        self.set(CheckStatus::Success, now);
    }

    fn begin(&mut self, now: MonotonicTime) -> Vec<Action> {
        let inherited = self.inherited.take();
        self.has_passed = inherited.is_some();
        self.status = inherited.unwrap_or(self.config.initial);
        self.since = inherited.and(self.since);
        (self.started_at, self.backoff) = (now, Duration::ZERO);
        (self.good, self.bad, self.strikes) = (0, 0, 0);
        vec![self.start_probe(now)]
    }

    fn start_probe(&mut self, now: MonotonicTime) -> Action {
        (self.stage, self.probed_at) = (Stage::Probing, now);
        self.round += 1;
        Action::Ask { round: self.round }
    }

    /// Returns the start period, if the latest probe belongs to it.
    fn open_start_period(&self) -> Option<StartPeriod> {
        let period = self.start_period.filter(|_| self.status == CheckStatus::Pending)?;
        (self.probed_at < self.started_at.plus(period.length)).then_some(period)
    }

    fn interval(&self) -> Nanos {
        self.open_start_period().map_or(self.config.interval, |period| period.interval)
    }

    fn on_result(&mut self, well: bool, now: MonotonicTime) -> Vec<Action> {
        let startup_window = self.started_at..self.started_at.plus(self.config.interval);
        let is_starting = !self.has_passed && startup_window.contains(&now);
        if !well && (is_starting || self.open_start_period().is_some()) {
            self.good = 0;
            let policy = Backoff::new(INITIAL_BACKOFF, self.interval().to_std().min(MAX_BACKOFF));
            self.backoff = policy.after(self.backoff);
            return vec![self.wait(Nanos::from_std(self.backoff), now)];
        }
        self.has_passed |= well;
        let mut actions = Vec::new();
        if well {
            (self.good, self.bad, self.strikes) = (self.good + 1, 0, 0);
            if self.good >= self.config.good {
                self.set(CheckStatus::Success, now);
            }
        } else {
            (self.good, self.bad) = (0, self.bad + 1);
            if self.bad >= self.config.bad {
                self.set(CheckStatus::Failure, now);
            }
            actions.extend(self.strike(now));
        }
        actions.push(self.wait(self.interval(), now));
        actions
    }

    fn strike(&mut self, now: MonotonicTime) -> Option<Action> {
        let RestartThreshold { limit, grace } =
            self.config.restart.filter(|threshold| threshold.limit > 0)?;
        if now < self.started_at.plus(grace) {
            return None;
        }
        self.strikes += 1;
        (self.strikes >= limit).then(|| {
            self.strikes = 0;
            Action::Restart
        })
    }

    fn wait(&mut self, wait: Nanos, now: MonotonicTime) -> Action {
        let until = now.plus(wait);
        self.stage = Stage::Waiting { until };
        Action::WakeAt(until)
    }

    fn set(&mut self, status: CheckStatus, now: MonotonicTime) {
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

    fn config() -> CheckConfig {
        let initial = CheckStatus::Pending;
        CheckConfig { interval: SECOND, good: 0, bad: 0, initial, restart: None }
    }

    /// A check with a simulated clock.
    struct Harness {
        check: Check,
        now: MonotonicTime,
        restarts: usize,
    }

    impl Harness {
        fn new(config: CheckConfig, inherited: Option<CheckStatus>) -> Self {
            let mut harness =
                Self { check: Check::new(config, inherited), now: MonotonicTime(1), restarts: 0 };
            let actions = harness.check.step(Event::Begin, harness.now);
            assert_eq!(actions, [Action::Ask { round: 1 }]);
            harness
        }

        /// Completes the current probe and advances to the next. Returns the delay in milliseconds.
        fn complete_probe(&mut self, well: bool) -> i64 {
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
    fn startup_failures_back_off_and_stay_pending() {
        let mut harness = Harness::new(config(), None);
        let waits: Vec<i64> = (0..4).map(|_| harness.complete_probe(false)).collect();
        assert_eq!(waits, [50, 100, 200, 400]);
        assert_eq!(harness.check.status(), CheckStatus::Pending);
        assert_eq!(harness.complete_probe(true), 1000);
        assert_eq!(harness.check.status(), CheckStatus::Success);
        harness.complete_probe(false);
        assert_eq!(harness.check.status(), CheckStatus::Failure);
        assert_eq!(harness.check.well_since(), None);
    }

    #[test]
    fn status_changes_after_consecutive_results() {
        let mut harness = Harness::new(CheckConfig { good: 2, bad: 3, ..config() }, None);
        harness.complete_probe(true);
        assert_eq!(harness.check.status(), CheckStatus::Pending);
        harness.complete_probe(true);
        assert_eq!(harness.check.status(), CheckStatus::Success);
        for well in [false, false, true, false, false] {
            harness.complete_probe(well);
            assert_eq!(harness.check.status(), CheckStatus::Success);
        }
        harness.complete_probe(false);
        assert_eq!(harness.check.status(), CheckStatus::Failure);
    }

    #[test]
    fn inherited_success_lasts_until_a_probe_fails() {
        let mut harness = Harness::new(config(), Some(CheckStatus::Success));
        assert_eq!(
            (harness.check.status(), harness.check.well_since()),
            (CheckStatus::Success, None)
        );
        harness.complete_probe(true);
        assert_eq!(harness.check.well_since(), Some(MonotonicTime(1)));
        assert_eq!(harness.complete_probe(false), 1000);
        assert_eq!(harness.check.status(), CheckStatus::Failure);
    }

    #[test]
    fn restart_needs_the_failure_limit_after_the_grace_period() {
        let restart = Some(RestartThreshold { limit: 2, grace: Nanos::from_secs(3) });
        let mut harness = Harness::new(CheckConfig { restart, ..config() }, None);
        harness.complete_probe(true);
        let mut after = 0;
        while harness.restarts == 0 {
            harness.complete_probe(false);
            after += 1;
        }
        // The failures at 1 s and 2 s are within the grace period.
        assert_eq!(after, 4);
    }

    #[test]
    fn a_task_that_starts_after_a_reboot_is_probed_without_waiting_an_interval() {
        let config = CheckConfig { interval: Nanos::from_secs(300), ..config() };
        let (mut check, now) = (Check::new(config, Some(CheckStatus::Success)), MonotonicTime(1));
        check.step(Event::End, now);
        check.step(Event::Begin, now);
        let mut harness = Harness { check, now, restarts: 0 };
        assert!((0..20).all(|_| harness.complete_probe(false) <= 2000));
        assert_eq!(harness.check.status(), CheckStatus::Pending);
    }

    #[test]
    fn failures_count_after_the_start_period_or_a_success() {
        let seconds_to_failure = |results: &[bool]| {
            let mut harness = Harness::new(CheckConfig { good: 2, bad: 3, ..config() }, None);
            let period = StartPeriod { length: Nanos::from_secs(60), interval: SECOND };
            harness.check.start_period = Some(period);
            let (mut results, mut millis) = (results.iter().copied(), 0);
            while harness.check.status() != CheckStatus::Failure {
                millis += harness.complete_probe(results.next().unwrap_or(false));
            }
            millis / 1000
        };
        assert_eq!(seconds_to_failure(&[]), 63);
        assert_eq!(seconds_to_failure(&[true, false, true]), 63);
        assert_eq!(seconds_to_failure(&[true, true]), 5);
    }

    #[test]
    fn stale_result_is_ignored() {
        let mut harness = Harness::new(config(), None);
        harness.check.step(Event::End, harness.now);
        harness.check.step(Event::Begin, harness.now);
        let late = Event::Went { round: 1, well: true };
        assert!(harness.check.step(late, harness.now).is_empty());
        assert_eq!(harness.check.status(), CheckStatus::Pending);
    }

    proptest! {
        #[test]
        fn running_check_always_schedules_the_next_probe(
            results in proptest::collection::vec(any::<bool>(), 0..60), good in 0..4i64, bad in 0..4i64,
        ) {
            let mut harness = Harness::new(CheckConfig { good, bad, ..config() }, None);
            for well in results {
                let waited = harness.complete_probe(well);
                prop_assert!((50..=1000).contains(&waited));
            }
        }
    }
}

//! Applies the restart policy: decides whether and when an exited task restarts on the same node.
//!
//! ```text
//!  exit ── killed ─────────────────────────────────▶ Stay
//!       ── requested by a user or a template ──────▶ Restart now (not counted)
//!       ── attempts = 0 ───────────────────────────▶ Complete or Fail
//!       ── window over? count := 0, window := now; count += 1
//!       ── unrecoverable ──────────────────────────▶ Fail
//!       ── success, and success completes the task ▶ Complete
//!       ── count > attempts ── mode fail ──────────▶ Fail
//!       │                   └─ mode delay ─────────▶ Restart at the end of the window
//!       └──────────────────────────────────────────▶ Restart after delay + up to 25 %
//! ```
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};
use stead_model::policy::RestartPolicy;
use stead_model::{Nanos, Steady};

/// Reason why a run of a task ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ending {
    /// It was stopped permanently.
    Killed,
    /// A user, a template or a secret requested a restart.
    Asked,
    /// `check_restart` stopped it. Counts as a failure.
    Unhealthy,
    /// It exited with code 0.
    Succeeded,
    /// It exited with an error or from a signal.
    Failed,
    /// It failed to start, with a recoverable error.
    NotStarted,
    /// It failed with an unrecoverable error.
    Hopeless,
}

/// Outcome of the restart policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// The task has completed successfully.
    Complete,
    /// The task has failed, with a human-readable reason.
    Fail(String),
    /// The task was killed, so the policy does not apply.
    Stay,
    /// Restart after a delay.
    Restart {
        /// Nomad's text for the reason. Empty for a requested restart.
        reason: &'static str,
        /// Delay before the restart.
        delay: Nanos,
    },
}

/// Handling of a successful exit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum OnSuccess {
    /// For batch jobs, and for lifecycle hooks that are not sidecars.
    Complete,
    /// For main tasks and sidecars of service and system jobs, which should run forever.
    Restart,
}

/// Nomad's text, which its clients match. The same holds for the following reasons.
pub const WITHIN_POLICY: &str = "Restart within policy";
const NO_RESTARTS: &str = "Policy allows no restarts";
const UNRECOVERABLE: &str = "Error was unrecoverable";
const DELAYED: &str = "Exceeded allowed attempts, applying a delay";

/// Counts the restarts of one task. It is persisted, so an agent crash does not reset the attempts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tracker {
    count: i64,
    window_start: Steady,
}

impl Tracker {
    /// Decides how to handle an exit. `jitter` is a random number that adds up to 25 % to the
    /// delay.
    pub fn decide(
        &mut self,
        policy: &RestartPolicy,
        on_success: OnSuccess,
        ending: Ending,
        now: Steady,
        jitter: u64,
    ) -> Verdict {
        match ending {
            Ending::Killed => return Verdict::Stay,
            Ending::Asked => return Verdict::Restart { reason: "", delay: Nanos::ZERO },
            Ending::Unhealthy
            | Ending::Succeeded
            | Ending::Failed
            | Ending::NotStarted
            | Ending::Hopeless => {}
        }
        let completes = ending == Ending::Succeeded && on_success == OnSuccess::Complete;
        if policy.attempts <= 0 {
            return if completes {
                Verdict::Complete
            } else {
                Verdict::Fail(NO_RESTARTS.to_owned())
            };
        }
        // The window may come from a previous agent whose clock was ahead.
        self.window_start = self.window_start.min(now);
        if self.window_start == Steady::default() || now > self.window_start.plus(policy.interval) {
            self.count = 0;
            self.window_start = now;
        }
        self.count += 1;
        if ending == Ending::Hopeless {
            return Verdict::Fail(UNRECOVERABLE.to_owned());
        }
        if completes {
            return Verdict::Complete;
        }
        if self.count <= policy.attempts {
            return Verdict::Restart {
                reason: WITHIN_POLICY,
                delay: jittered(policy.delay, jitter),
            };
        }
        if policy.mode == "delay" {
            let end = self.window_start.plus(policy.interval);
            return Verdict::Restart { reason: DELAYED, delay: Nanos(end.since(now).0.max(0)) };
        }
        Verdict::Fail(format!(
            "Exceeded allowed attempts {} in interval {} and mode is \"fail\"",
            policy.attempts,
            stead_model::duration::format(policy.interval)
        ))
    }
}

fn jittered(delay: Nanos, jitter: u64) -> Nanos {
    let quarter = u64::try_from(delay.0 / 4).unwrap_or(0);
    let extra = jitter.checked_rem(quarter).unwrap_or(0);
    Nanos(delay.0.saturating_add(i64::try_from(extra).unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn policy(attempts: i64, mode: &str) -> RestartPolicy {
        RestartPolicy {
            attempts,
            interval: Nanos::from_secs(60),
            delay: Nanos::from_secs(4),
            mode: mode.to_owned(),
            render_templates: false,
        }
    }

    fn at(secs: i64) -> Steady {
        Steady(secs * 1_000_000_000)
    }

    fn restarts(verdict: &Verdict) -> bool {
        matches!(verdict, Verdict::Restart { .. })
    }

    #[test]
    fn a_task_fails_when_its_attempts_are_used_up_and_gets_new_ones_with_the_next_window() {
        let mut tracker = Tracker::default();
        let policy = policy(2, "fail");
        let mut end = |now| tracker.decide(&policy, OnSuccess::Restart, Ending::Failed, at(now), 0);
        assert!(restarts(&end(100)) && restarts(&end(110)));
        assert_eq!(
            end(120),
            Verdict::Fail(
                "Exceeded allowed attempts 2 in interval 1m0s and mode is \"fail\"".to_owned()
            )
        );
        assert!(restarts(&end(161)));
    }

    #[test]
    fn a_window_that_began_in_the_future_is_no_longer_for_it() {
        let mut tracker = Tracker { count: 1, window_start: at(3700) };
        assert_eq!(
            tracker.decide(&policy(1, "delay"), OnSuccess::Restart, Ending::Failed, at(100), 0),
            Verdict::Restart { reason: DELAYED, delay: Nanos::from_secs(60) }
        );
    }

    #[test]
    fn mode_delay_waits_for_the_end_of_the_window() {
        let mut tracker = Tracker::default();
        let policy = policy(1, "delay");
        assert!(restarts(&tracker.decide(&policy, OnSuccess::Restart, Ending::Failed, at(100), 0)));
        assert_eq!(
            tracker.decide(&policy, OnSuccess::Restart, Ending::Failed, at(130), 0),
            Verdict::Restart { reason: DELAYED, delay: Nanos::from_secs(30) }
        );
    }

    #[test]
    fn success_ends_a_batch_task_and_restarts_a_service() {
        let policy = policy(1, "fail");
        let decide =
            |on_success, ending| Tracker::default().decide(&policy, on_success, ending, at(1), 0);
        assert_eq!(decide(OnSuccess::Complete, Ending::Succeeded), Verdict::Complete);
        assert!(restarts(&decide(OnSuccess::Restart, Ending::Succeeded)));
        assert_eq!(
            decide(OnSuccess::Restart, Ending::Hopeless),
            Verdict::Fail(UNRECOVERABLE.to_owned())
        );
    }

    #[test]
    fn a_restart_that_was_asked_for_is_neither_counted_nor_delayed() {
        let mut tracker = Tracker::default();
        let policy = policy(0, "fail");
        for _ in 0..5 {
            let verdict = tracker.decide(&policy, OnSuccess::Restart, Ending::Asked, at(1), 9);
            assert_eq!(verdict, Verdict::Restart { reason: "", delay: Nanos::ZERO });
        }
        assert_eq!(tracker, Tracker::default());
        assert_eq!(
            tracker.decide(&policy, OnSuccess::Restart, Ending::Failed, at(1), 0),
            Verdict::Fail(NO_RESTARTS.to_owned())
        );
    }

    proptest! {
        #[test]
        fn never_more_restarts_than_attempts_in_a_window(
            attempts in 1i64..5, gaps in proptest::collection::vec(0i64..40, 1..40), jitter: u64
        ) {
            let policy = policy(attempts, "fail");
            let (mut tracker, mut now) = (Tracker::default(), 1000);
            let mut granted: Vec<i64> = Vec::new();
            for gap in gaps {
                now += gap;
                let verdict = tracker.decide(&policy, OnSuccess::Restart, Ending::Failed, at(now), jitter);
                if let Verdict::Restart { delay, .. } = verdict {
                    prop_assert!(delay.0 >= policy.delay.0 && delay.0 <= policy.delay.0 * 5 / 4);
                    granted.push(now);
                }
                // Nomad's window is fixed, not sliding, so up to twice the attempts fit around its
                // boundary.
                let recent = granted.iter().filter(|t| now - **t <= 60).count();
                prop_assert!(recent <= 2 * usize::try_from(attempts).unwrap());
            }
        }
    }
}

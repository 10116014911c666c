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
use stead_model::{MonotonicTime, Nanos};

/// Reason why a run of a task ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExitReason {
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
pub enum RestartDecision {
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
pub struct RestartTracker {
    count: i64,
    window_start: MonotonicTime,
}

impl RestartTracker {
    /// Decides how to handle an exit. `jitter` is a random number that adds up to 25 % to the
    /// delay.
    pub fn decide(
        &mut self,
        policy: &RestartPolicy,
        on_success: OnSuccess,
        exit_reason: ExitReason,
        now: MonotonicTime,
        jitter: u64,
    ) -> RestartDecision {
        match exit_reason {
            ExitReason::Killed => return RestartDecision::Stay,
            ExitReason::Asked => {
                return RestartDecision::Restart { reason: "", delay: Nanos::ZERO };
            }
            ExitReason::Unhealthy
            | ExitReason::Succeeded
            | ExitReason::Failed
            | ExitReason::NotStarted
            | ExitReason::Hopeless => {}
        }
        let completes = exit_reason == ExitReason::Succeeded && on_success == OnSuccess::Complete;
        if policy.attempts <= 0 {
            return if completes {
                RestartDecision::Complete
            } else {
                RestartDecision::Fail(NO_RESTARTS.to_owned())
            };
        }
        // The window may come from a previous agent whose clock was ahead.
        self.window_start = self.window_start.min(now);
        if self.window_start == MonotonicTime::default()
            || now > self.window_start.plus(policy.interval)
        {
            self.count = 0;
            self.window_start = now;
        }
        self.count += 1;
        if exit_reason == ExitReason::Hopeless {
            return RestartDecision::Fail(UNRECOVERABLE.to_owned());
        }
        if completes {
            return RestartDecision::Complete;
        }
        if self.count <= policy.attempts {
            return RestartDecision::Restart {
                reason: WITHIN_POLICY,
                delay: jittered(policy.delay, jitter),
            };
        }
        if policy.mode == "delay" {
            let end = self.window_start.plus(policy.interval);
            return RestartDecision::Restart {
                reason: DELAYED,
                delay: Nanos(end.since(now).0.max(0)),
            };
        }
        RestartDecision::Fail(format!(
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

    fn at(secs: i64) -> MonotonicTime {
        MonotonicTime(secs * 1_000_000_000)
    }

    fn restarts(decision: &RestartDecision) -> bool {
        matches!(decision, RestartDecision::Restart { .. })
    }

    #[test]
    fn a_task_fails_when_its_attempts_are_used_up_and_gets_new_ones_with_the_next_window() {
        let mut tracker = RestartTracker::default();
        let policy = policy(2, "fail");
        let mut end =
            |now| tracker.decide(&policy, OnSuccess::Restart, ExitReason::Failed, at(now), 0);
        assert!(restarts(&end(100)) && restarts(&end(110)));
        assert_eq!(
            end(120),
            RestartDecision::Fail(
                "Exceeded allowed attempts 2 in interval 1m0s and mode is \"fail\"".to_owned()
            )
        );
        assert!(restarts(&end(161)));
    }

    #[test]
    fn window_start_in_the_future_is_clamped() {
        let mut tracker = RestartTracker { count: 1, window_start: at(3700) };
        assert_eq!(
            tracker.decide(&policy(1, "delay"), OnSuccess::Restart, ExitReason::Failed, at(100), 0),
            RestartDecision::Restart { reason: DELAYED, delay: Nanos::from_secs(60) }
        );
    }

    #[test]
    fn mode_delay_waits_for_the_end_of_the_window() {
        let mut tracker = RestartTracker::default();
        let policy = policy(1, "delay");
        assert!(restarts(&tracker.decide(
            &policy,
            OnSuccess::Restart,
            ExitReason::Failed,
            at(100),
            0
        )));
        assert_eq!(
            tracker.decide(&policy, OnSuccess::Restart, ExitReason::Failed, at(130), 0),
            RestartDecision::Restart { reason: DELAYED, delay: Nanos::from_secs(30) }
        );
    }

    #[test]
    fn success_completes_a_batch_task_and_restarts_a_service() {
        let policy = policy(1, "fail");
        let decide = |on_success, exit_reason| {
            RestartTracker::default().decide(&policy, on_success, exit_reason, at(1), 0)
        };
        assert_eq!(decide(OnSuccess::Complete, ExitReason::Succeeded), RestartDecision::Complete);
        assert!(restarts(&decide(OnSuccess::Restart, ExitReason::Succeeded)));
        assert_eq!(
            decide(OnSuccess::Restart, ExitReason::Hopeless),
            RestartDecision::Fail(UNRECOVERABLE.to_owned())
        );
    }

    #[test]
    fn requested_restart_is_neither_counted_nor_delayed() {
        let mut tracker = RestartTracker::default();
        let policy = policy(0, "fail");
        for _ in 0..5 {
            let decision = tracker.decide(&policy, OnSuccess::Restart, ExitReason::Asked, at(1), 9);
            assert_eq!(decision, RestartDecision::Restart { reason: "", delay: Nanos::ZERO });
        }
        assert_eq!(tracker, RestartTracker::default());
        assert_eq!(
            tracker.decide(&policy, OnSuccess::Restart, ExitReason::Failed, at(1), 0),
            RestartDecision::Fail(NO_RESTARTS.to_owned())
        );
    }

    proptest! {
        #[test]
        fn never_more_restarts_than_attempts_in_a_window(
            attempts in 1i64..5, gaps in proptest::collection::vec(0i64..40, 1..40), jitter: u64
        ) {
            let policy = policy(attempts, "fail");
            let (mut tracker, mut now) = (RestartTracker::default(), 1000);
            let mut granted: Vec<i64> = Vec::new();
            for gap in gaps {
                now += gap;
                let decision = tracker.decide(&policy, OnSuccess::Restart, ExitReason::Failed, at(now), jitter);
                if let RestartDecision::Restart { delay, .. } = decision {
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

//! Combines the checks of a policy into one count, and applies the cooldown.
//!
//! The highest proposal wins, so the count falls only if every check agrees. Within a named group,
//! a check that proposes no change is ignored unless all do. `min` and `max` apply last: a check
//! that wants more than `max` still prevents a decrease.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::VecDeque;

use stead_model::{Nanos, Timestamp};
use stead_sys::text::excerpt;
use stead_view::{AutoscalerCheck, AutoscalerEvent};

use crate::policy::{Check, OnError, Policy, Query};
use crate::target::Target;

/// Maximum delay after a failed change of a group, which costs nothing to retry.
const GROUP_RETRY_DELAY: Nanos = Nanos::from_secs(30);
/// A change that is further in the future happened before the clock was set back.
const MAX_CLOCK_SKEW: Nanos = Nanos::from_secs(60);

/// The input of one check.
#[derive(Debug, Clone, PartialEq)]
pub enum Reading {
    /// The check is outside its schedule.
    Skipped,
    /// Finite values, oldest first.
    Values(Vec<f64>),
    Failed(String),
}

/// The result of an evaluation.
#[derive(Debug, Clone, PartialEq)]
pub struct Decision {
    /// Within the policy's `min` and `max`.
    pub count: i64,
    pub reason: String,
    /// Whether a query failed that the policy does not ignore.
    pub has_failed: bool,
    pub checks: Vec<AutoscalerCheck>,
}

/// Decides the next count. `readings` has one entry per check.
pub fn decide(policy: &Policy, count: i64, readings: &[Reading]) -> Decision {
    let run = |(check, reading)| run_check(policy, check, count, reading);
    let (proposals, mut checks): (Vec<_>, Vec<_>) =
        policy.checks.iter().zip(readings).map(run).unzip();
    let label = |index: usize| format!("check \"{}\"", excerpt(&policy.checks[index].name));
    let explain = |index: usize| format!("{}: {}", label(index), checks[index].explanation);
    let failed = |on_error| {
        (0..proposals.len()).find(|&index| {
            proposals[index].is_none()
                && readings[index] != Reading::Skipped
                && policy.checks[index].on_error == on_error
        })
    };
    let (fatal, cautious) = (failed(OnError::Fail), failed(OnError::PreventDecrease));
    let best = winner(policy, count, &proposals)
        .filter(|(_, wanted)| fatal.is_none() && (cautious.is_none() || *wanted > count));
    let mut reason = match best.map(|(index, _)| index).or(fatal).or(cautious) {
        Some(index) => explain(index),
        None => "no check has a result".to_owned(),
    };
    let wanted = best.map_or(count, |(_, wanted)| wanted);
    let limited = wanted.clamp(policy.min, policy.max);
    if limited != wanted {
        let limit = if limited > wanted { "minimum" } else { "maximum" };
        reason = format!("{reason}; the {limit} is {limited}");
    } else if best.is_some() && wanted == count {
        let is_lower = |it: &AutoscalerCheck| it.count.is_some_and(|other| other < count);
        if let Some(index) = checks.iter().position(is_lower) {
            reason = format!("{reason}, which overrules the decrease of {}", label(index));
        }
    }
    if let Some((index, _)) = best {
        checks[index].is_deciding = true;
    }
    Decision { count: limited, reason, has_failed: fatal.or(cautious).is_some(), checks }
}

/// Returns the unlimited proposal of a check, and its description.
fn run_check(
    policy: &Policy,
    check: &Check,
    count: i64,
    reading: &Reading,
) -> (Option<i64>, AutoscalerCheck) {
    let (value, result) = match reading {
        Reading::Skipped => (None, Err("outside its schedule")),
        Reading::Failed(error) => (None, Err(error.as_str())),
        Reading::Values(values) => {
            let proposal = check.strategy.propose(count, values);
            (values.last().copied(), proposal.ok_or("the query returned no value"))
        }
    };
    let proposed = result.as_ref().ok().map(|proposal| proposal.count);
    let shown = AutoscalerCheck {
        name: check.name.clone(),
        group: check.group.clone(),
        query: check.query_text.clone(),
        value,
        count: proposed.map(|count| count.clamp(policy.min, policy.max)),
        is_deciding: false,
        explanation: result.map_or_else(str::to_owned, |proposal| proposal.reason),
    };
    (proposed, shown)
}

/// Returns the index and the proposal of the deciding check. Of equal ones, the first decides.
fn winner(policy: &Policy, count: i64, proposals: &[Option<i64>]) -> Option<(usize, i64)> {
    let results = || proposals.iter().enumerate().filter_map(|(index, it)| Some((index, (*it)?)));
    let group = |index: usize| &policy.checks[index].group;
    let takes_part = |&(index, wanted): &(usize, i64)| {
        wanted != count
            || group(index).is_empty()
            || results().all(|(other, wanted)| group(other) != group(index) || wanted == count)
    };
    results().filter(takes_part).rev().max_by_key(|(_, wanted)| *wanted)
}

/// Returns the end of the cooldown if it is after `now`. `latest` is the policy's own latest
/// change, and `changed_at` the time of the target's, which may be the same change.
pub fn cooldown_until(
    policy: &Policy,
    latest: Option<&AutoscalerEvent>,
    changed_at: Timestamp,
    now: Timestamp,
) -> Option<Timestamp> {
    let own = latest.map(|event| {
        let period =
            if event.to > event.from { policy.cooldown_on_scale_up } else { policy.cooldown };
        let is_retry = !event.error.is_empty() && matches!(policy.target, Target::Group(_));
        (event.time, if is_retry { period.min(GROUP_RETRY_DELAY) } else { period })
    });
    let is_other = !changed_at.is_never() && latest.is_none_or(|event| event.time < changed_at);
    let starts = own.into_iter().chain(is_other.then_some((changed_at, policy.cooldown)));
    let starts = starts.filter(|(time, _)| time.since(now) <= MAX_CLOCK_SKEW);
    starts.map(|(time, period)| time.plus(period)).max().filter(|end| *end > now)
}

/// The latest values of the cluster's own metrics, which have one value per evaluation.
#[derive(Debug, Default)]
pub struct Samples {
    /// The count at which the values were measured.
    count: i64,
    by_check: Vec<VecDeque<f64>>,
}

impl Samples {
    /// Adds `readings`, and extends each to the consecutive values that its strategy needs. A
    /// change of `count` discards the earlier values.
    pub fn extend(&mut self, policy: &Policy, count: i64, readings: &mut [Reading]) {
        if self.count != count || self.by_check.len() != readings.len() {
            *self = Self { count, by_check: vec![VecDeque::new(); readings.len()] };
        }
        for ((check, reading), kept) in policy.checks.iter().zip(readings).zip(&mut self.by_check) {
            match (&check.query, reading) {
                (Some(Query::Usage(_) | Query::Allocated(..)), Reading::Values(values)) => {
                    kept.extend(values.iter());
                    kept.drain(..kept.len().saturating_sub(check.strategy.needed_values()));
                    *values = kept.iter().copied().collect();
                }
                _ => kept.clear(),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::policy::tests::of_job;

    /// A policy from 1 to 10 with a `pass-through` check for each string of attributes.
    fn policy(checks: &[&str]) -> Policy {
        let check = |(index, more): (usize, &&str)| {
            format!(
                "check \"c{index}\" {{\nquery = \"avg_cpu\"\n{more}\nstrategy \"pass-through\" {{}}\n}}"
            )
        };
        of_job(&checks.iter().enumerate().map(check).collect::<Vec<_>>().join("\n")).unwrap()
    }

    /// Decides at a count of 5. A negative value stands for a failed query.
    fn decided(checks: &[&str], values: &[f64]) -> Decision {
        let reading = |value: &f64| {
            if *value < 0.0 {
                Reading::Failed("down".into())
            } else {
                Reading::Values(vec![*value])
            }
        };
        decide(&policy(checks), 5, &values.iter().map(reading).collect::<Vec<_>>())
    }

    #[test]
    fn the_highest_proposal_wins_and_groups_ignore_unchanged_counts() {
        let (a, b) = ("group = \"a\"", "group = \"b\"");
        for (checks, values, count) in [
            (["", "", ""], [7.0, 5.0, 8.0], 8),
            (["", "", ""], [2.0, 5.0, 3.0], 5),
            (["", "", ""], [2.0, 4.0, 3.0], 4),
            ([a, a, ""], [2.0, 5.0, 3.0], 3),
            ([a, a, b], [2.0, 5.0, 5.0], 5),
            ([a, a, a], [99.0, 5.0, 0.0], 10),
        ] {
            assert_eq!(decided(&checks, &values).count, count, "{checks:?} {values:?}");
        }
        let held = decided(&["", ""], &[2.0, 5.0]);
        let reason = "check \"c1\": the value is 5, which overrules the decrease of check \"c0\"";
        assert_eq!((held.reason.as_str(), held.checks[1].is_deciding), (reason, true));
    }

    #[test]
    fn a_check_that_wants_more_than_the_maximum_prevents_a_decrease() {
        let readings = [Reading::Values(vec![50.0]), Reading::Values(vec![2.0])];
        let decision = decide(&policy(&["group = \"a\""; 2]), 10, &readings);
        assert_eq!(decision.count, 10);
        assert!(decision.reason.ends_with("; the maximum is 10"), "{}", decision.reason);
    }

    #[test]
    fn a_failed_query_has_the_effect_of_on_error() {
        for (on_error, up, down) in
            [("", 8, 5), ("on_error = \"ignore\"", 8, 2), ("on_error = \"fail\"", 5, 5)]
        {
            let counts = [8.0, 2.0].map(|other| decided(&[on_error, ""], &[-1.0, other]).count);
            assert_eq!(counts, [up, down], "{on_error}");
        }
        let failed = decided(&[""], &[-1.0]);
        assert_eq!((failed.reason.as_str(), failed.has_failed), ("check \"c0\": down", true));
        let skipped =
            decide(&policy(&["", ""]), 5, &[Reading::Skipped, Reading::Values(vec![2.0])]);
        assert_eq!((skipped.count, skipped.has_failed), (2, false));
        assert_eq!(decide(&policy(&[""]), 0, &[Reading::Failed(String::new())]).count, 1);
    }

    #[test]
    fn the_cooldown_follows_the_latest_change() {
        let at = |seconds| Timestamp(Nanos::from_secs(seconds).0);
        let policy = Policy { cooldown_on_scale_up: Nanos::from_secs(60), ..policy(&[""]) };
        let event = |to, error: &str| AutoscalerEvent {
            time: at(1000),
            from: 2,
            to,
            error: error.to_owned(),
            ..AutoscalerEvent::default()
        };
        for (latest, changed_at, now, end) in [
            (None, 0, 10, None),
            (None, 1000, 1001, Some(1300)),
            (Some(event(3, "")), 999, 1001, Some(1060)),
            (Some(event(3, "")), 999, 1060, None),
            (Some(event(1, "")), 999, 1001, Some(1300)),
            (Some(event(3, "")), 1010, 1100, Some(1310)),
            (Some(event(1, "conflict")), 0, 1001, Some(1030)),
            (Some(event(1, "")), 999, 500, None),
        ] {
            let until = cooldown_until(&policy, latest.as_ref(), at(changed_at), at(now));
            assert_eq!(until, end.map(at), "{latest:?} {changed_at} {now}");
        }
    }

    #[test]
    fn a_threshold_on_own_metrics_needs_consecutive_values_at_one_count() {
        let strategy =
            "strategy \"threshold\" {\nlower_bound = 70\ndelta = 1\nwithin_bounds_trigger = 2\n}";
        let policy =
            of_job(&format!("check \"a\" {{\nquery = \"avg_cpu\"\n{strategy}\n}}")).unwrap();
        let (mut samples, mut count) = (Samples::default(), 1);
        let counts = [90.0, 10.0, 90.0, 90.0, 90.0, 90.0].map(|value| {
            let mut readings = [Reading::Values(vec![value])];
            samples.extend(&policy, count, &mut readings);
            count = decide(&policy, count, &readings).count;
            count
        });
        assert_eq!(counts, [1, 1, 1, 2, 2, 3]);
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            cases: 64,
            ..ProptestConfig::default()
        })]

        #[test]
        fn the_count_is_within_the_limits_and_independent_of_the_order(
            mut checks in prop::collection::vec(
                (prop::sample::select(vec!["", "group = \"a\"", "on_error = \"fail\""]), -2..14i32),
                1..6,
            ),
        ) {
            let count = |checks: &[(&str, i32)]| {
                let (checks, values): (Vec<_>, Vec<_>) =
                    checks.iter().map(|(more, value)| (*more, f64::from(*value))).unzip();
                decided(&checks, &values).count
            };
            let forward = count(&checks);
            checks.reverse();
            prop_assert_eq!(forward, count(&checks));
            prop_assert!((1..=10).contains(&forward));
        }
    }
}

//! The strategies, which compute a count from a query's values, as nomad-autoscaler's do.
//! Pure: no I/O, clock or randomness.

use stead_view::format_metric;

/// Keeps a product such as 10 × 0.7 from being rounded up to the next count.
const ROUNDING_ERROR: f64 = 1e-9;

/// A `strategy` block.
#[derive(Debug, Clone, PartialEq)]
pub enum Strategy {
    /// Multiplies the count by value ÷ `target`, unless that factor is within 1 ± `tolerance`.
    TargetValue {
        target: f64,
        tolerance: f64,
        step: Step,
    },
    /// Applies `change` if `trigger` values are at least `lower` and below `upper`.
    Threshold {
        lower: Option<f64>,
        upper: Option<f64>,
        trigger: usize,
        change: Change,
    },
    /// Uses the value as the count.
    PassThrough(Step),
    FixedValue(i64),
}

/// The limits of one change.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Step {
    pub up: Option<i64>,
    pub down: Option<i64>,
}

/// The action of the `threshold` strategy.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Change {
    Delta(i64),
    /// The result is rounded up.
    Percentage(f64),
    Value(i64),
}

/// A count that is not yet limited by the policy's `min` and `max`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proposal {
    pub count: i64,
    /// The calculation.
    pub reason: String,
}

impl Strategy {
    /// Returns the number of values that the strategy needs to act.
    pub fn needed_values(&self) -> usize {
        match self {
            Self::Threshold { trigger, .. } => *trigger,
            Self::TargetValue { .. } | Self::PassThrough(_) => 1,
            Self::FixedValue(_) => 0,
        }
    }

    /// Computes a count from finite `values`, oldest first. Returns `None` if it needs a value and
    /// there is none.
    pub fn propose(&self, count: i64, values: &[f64]) -> Option<Proposal> {
        Some(match *self {
            Self::TargetValue { target, tolerance, step } => {
                step.limit(count, target_value(count, *values.last()?, target, tolerance))
            }
            Self::Threshold { .. } if values.is_empty() => return None,
            Self::Threshold { lower, upper, trigger, change } => {
                let (low, high) = (lower.unwrap_or(f64::MIN), upper.unwrap_or(f64::INFINITY));
                let within = values.iter().filter(|value| (low..high).contains(*value)).count();
                let (total, bounds) = (values.len(), describe_bounds(lower, upper));
                Proposal {
                    count: if within >= trigger { change.apply(count) } else { count },
                    reason: format!("{within} of {total} values are {bounds}, {trigger} needed"),
                }
            }
            Self::PassThrough(step) => {
                let value = *values.last()?;
                let reason = format!("the value is {}", format_metric(value));
                step.limit(count, Proposal { count: to_count(value), reason })
            }
            Self::FixedValue(count) => {
                Proposal { count, reason: format!("the fixed value is {count}") }
            }
        })
    }
}

fn target_value(count: i64, value: f64, target: f64, tolerance: f64) -> Proposal {
    let factor = if target > 0.0 { value / target } else { value };
    let reason = format!("the value is {} for a target of {target}", format_metric(value));
    if count > 0 && (1.0 - tolerance..=1.0 + tolerance).contains(&factor) {
        return Proposal { count, reason };
    }
    Proposal { count: multiply(count.max(1), factor), reason }
}

impl Step {
    fn limit(self, count: i64, proposal: Proposal) -> Proposal {
        let highest = self.up.map_or(i64::MAX, |up| count.saturating_add(up));
        let lowest = self.down.map_or(i64::MIN, |down| count.saturating_sub(down));
        let (count, key) = match proposal.count {
            wanted if wanted > highest => (highest, "max_scale_up"),
            wanted if wanted < lowest => (lowest, "max_scale_down"),
            _ => return proposal,
        };
        Proposal { count, reason: format!("{}, limited by `{key}`", proposal.reason) }
    }
}

impl Change {
    fn apply(self, count: i64) -> i64 {
        match self {
            Self::Delta(delta) => count.saturating_add(delta),
            Self::Percentage(percentage) => multiply(count, 1.0 + percentage / 100.0),
            Self::Value(value) => value,
        }
    }
}

fn describe_bounds(lower: Option<f64>, upper: Option<f64>) -> String {
    let lower = lower.map(|bound| format!("at least {bound}"));
    let upper = upper.map(|bound| format!("below {bound}"));
    lower.into_iter().chain(upper).collect::<Vec<_>>().join(" and ")
}

/// Rounds the product up.
fn multiply(count: i64, factor: f64) -> i64 {
    let product = to_float(count) * factor;
    to_count((product - product.abs().min(1.0) * ROUNDING_ERROR).ceil())
}

#[expect(clippy::cast_possible_truncation, reason = "the cast truncates and saturates")]
fn to_count(value: f64) -> i64 {
    value as i64
}

#[expect(clippy::cast_precision_loss, reason = "counts and resources are far below 2^53")]
pub(crate) fn to_float(count: i64) -> f64 {
    count as f64
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{Strategy, *};

    fn count(strategy: &Strategy, count: i64, values: &[f64]) -> i64 {
        strategy.propose(count, values).unwrap().count
    }

    fn towards(target: f64, step: Step) -> Strategy {
        Strategy::TargetValue { target, tolerance: 0.01, step }
    }

    #[test]
    fn target_value_multiplies_by_the_newest_factor() {
        for (before, value, target, after) in [
            (2, 140.0, 70.0, 4),
            (3, 80.0, 70.0, 4),
            (200, 70.5, 70.0, 200),
            (4, 60.0, 70.0, 4),
            (10, 7.0, 10.0, 7),
            (100, 7.0, 100.0, 7),
            (4, 0.0, 70.0, 0),
            (4, 1e-12, 70.0, 1),
            (0, 70.0, 70.0, 1),
            (0, 150.0, 70.0, 3),
            (0, 0.0, 70.0, 0),
            (2, 3.0, 0.0, 6),
            (2, 1e300, 1.0, i64::MAX),
        ] {
            let proposed = count(&towards(target, Step::default()), before, &[1.0, value]);
            assert_eq!(proposed, after, "{before} at {value} of {target}");
        }
        let limited = towards(10.0, Step { up: Some(2), down: Some(1) });
        assert_eq!([count(&limited, 5, &[90.0]), count(&limited, 5, &[0.0])], [7, 4]);
        assert_eq!(limited.propose(5, &[]), None);
    }

    #[test]
    fn threshold_counts_the_values_within_its_bounds() {
        let with =
            |change| Strategy::Threshold { lower: Some(5.0), upper: Some(9.0), trigger: 2, change };
        assert_eq!(count(&with(Change::Delta(1)), 4, &[5.0, 9.0, 4.9]), 4);
        for (change, after) in [
            (Change::Delta(-1), 3),
            (Change::Percentage(10.0), 5),
            (Change::Percentage(-60.0), 2),
            (Change::Value(9), 9),
        ] {
            assert_eq!(count(&with(change), 4, &[5.0, 9.0, 8.9]), after, "{change:?}");
        }
    }

    #[test]
    fn pass_through_truncates_and_fixed_value_needs_no_value() {
        assert_eq!(count(&Strategy::PassThrough(Step::default()), 1, &[9.0, 3.9]), 3);
        assert_eq!(count(&Strategy::FixedValue(7), 1, &[]), 7);
    }

    #[test]
    fn values_are_shown_without_trailing_zeros() {
        let shown = [0.0, 100.0, 70.126, 0.004].map(format_metric);
        assert_eq!(shown, ["0", "100", "70.13", "0.004"]);
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn a_constant_load_causes_at_most_one_change(
            load in 0.1..5000.0f64, target in 1.0..100.0f64, start in 1..200i64,
        ) {
            let strategy = towards(target, Step::default());
            let next = |before| count(&strategy, before, &[load / to_float(before)]);
            prop_assert_eq!(next(next(start)), next(start));
        }
    }
}

//! Units and axes.
//!
//! Pure: no I/O, clock or randomness.

/// Maximum number of intervals between the lines of an axis.
const MAX_INTERVALS: u8 = 4;
/// Maximum number of labels on the time axis, and the times between two of them.
const MAX_TICKS: i64 = 5;
const TICK_MINUTES: [i64; 5] = [2, 5, 10, 15, 120];
const MAX_TICK_MINUTES: i64 = 360;
const BINARY_UNITS: [&str; 6] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Unit {
    Percent,
    Megahertz,
    Bytes,
    BytesPerSecond,
}

impl Unit {
    /// Formats a value with two or three digits, as in `1.5 GiB` or `250 MHz`.
    pub(super) fn format(self, value: f64) -> String {
        match self {
            Self::Percent => format!("{}%", digits(value)),
            Self::Megahertz => with_prefix(value, 1_000.0, &["MHz", "GHz"]),
            Self::Bytes => with_prefix(value.round(), 1_024.0, &BINARY_UNITS),
            Self::BytesPerSecond => format!("{}/s", Self::Bytes.format(value)),
        }
    }

    /// Returns the smallest step of an axis. It keeps the noise of an idle task flat.
    fn min_step(self) -> f64 {
        match self {
            Self::Percent | Self::Megahertz => 1.0,
            Self::Bytes => 262_144.0,
            Self::BytesPerSecond => 256.0,
        }
    }
}

fn digits(value: f64) -> String {
    let text = if value < 9.95 { format!("{value:.1}") } else { format!("{value:.0}") };
    text.trim_end_matches(".0").to_owned()
}

fn with_prefix(mut value: f64, base: f64, units: &[&str]) -> String {
    let mut units = units.iter();
    let mut unit = units.next().copied().unwrap_or_default();
    while let Some(larger) = units.next().filter(|_| value >= 999.5) {
        (value, unit) = (value / base, larger);
    }
    format!("{} {unit}", digits(value))
}

/// A vertical axis from zero, with lines at round values.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Axis {
    step: f64,
    intervals: u8,
}

impl Axis {
    /// Returns the smallest axis that reaches `max`.
    pub(super) fn new(unit: Unit, max: f64) -> Self {
        let needed = (max / f64::from(MAX_INTERVALS)).max(unit.min_step());
        let step = match unit {
            Unit::Bytes | Unit::BytesPerSecond => needed.log2().ceil().exp2(),
            Unit::Percent | Unit::Megahertz => {
                let decade = 10_f64.powf(needed.log10().floor());
                let steps = [1.0, 2.0, 2.5, 5.0].map(|factor| factor * decade);
                steps.into_iter().find(|step| *step >= needed).unwrap_or(10.0 * decade)
            }
        };
        let intervals = (2..MAX_INTERVALS).find(|count| f64::from(*count) * step >= max);
        Self { step, intervals: intervals.unwrap_or(MAX_INTERVALS) }
    }

    pub(super) fn top(self) -> f64 {
        self.step * f64::from(self.intervals)
    }

    /// Returns the values of the lines, from the top.
    pub(super) fn ticks(self) -> impl Iterator<Item = f64> {
        (0..=self.intervals).rev().map(move |count| self.step * f64::from(count))
    }
}

/// The steps of a graph, in Unix seconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Period {
    pub(super) start: i64,
    pub(super) step: i64,
    pub(super) count: usize,
}

impl Period {
    /// Returns a few round times that are not near an edge, each with its position in thousandths
    /// of the width.
    pub(super) fn ticks(self) -> impl Iterator<Item = (i64, i64)> {
        let length = self.step.saturating_mul(i64::try_from(self.count).unwrap_or(0)).max(1);
        let every = TICK_MINUTES.into_iter().find(|minutes| length <= minutes * 60 * MAX_TICKS);
        let every = every.unwrap_or(MAX_TICK_MINUTES) * 60;
        let offsets =
            (0..MAX_TICKS).map(move |index| index * every + every - self.start.rem_euclid(every));
        let ticks = offsets.map(move |at| (self.start.saturating_add(at), at * 1_000 / length));
        ticks.filter(|(_, position)| (30..=950).contains(position))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn axes_have_round_labels() {
        let labels = |unit: Unit, max: f64| {
            Axis::new(unit, max)
                .ticks()
                .map(|tick| unit.format(tick))
                .collect::<Vec<_>>()
                .join(", ")
        };
        assert_eq!(labels(Unit::Percent, 97.0), "100%, 75%, 50%, 25%, 0%");
        assert_eq!(labels(Unit::Megahertz, 1_300.0), "1.5 GHz, 1 GHz, 500 MHz, 0 MHz");
        assert_eq!(labels(Unit::Bytes, 1.2e9), "1.5 GiB, 1 GiB, 512 MiB, 0 B");
        assert_eq!(labels(Unit::BytesPerSecond, 0.0), "512 B/s, 256 B/s, 0 B/s");
    }

    #[test]
    fn time_labels_are_at_round_times() {
        let ticks: Vec<_> = Period { start: 9_030, step: 30, count: 120 }.ticks().collect();
        assert_eq!(ticks, [(9_900, 241), (10_800, 491), (11_700, 741)]);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn an_axis_holds_its_maximum_in_its_upper_half(exponent in 7.0..15.0_f64) {
            let max = 10_f64.powf(exponent);
            for unit in [Unit::Megahertz, Unit::Bytes] {
                let top = Axis::new(unit, max).top();
                prop_assert!(max <= top && top <= 2.0 * max);
            }
        }
    }
}

//! Counters and samples of this process, for `/v1/metrics`.
//!
//! A series is created by its first value. Names and labels are `'static`, so users' input cannot
//! add series. There is no timer: intervals are rotated when a value is recorded or read.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::clock;

/// Length of the interval of [`Series::interval`], as in Nomad.
pub const INTERVAL_SECS: u32 = 10;
/// The quantiles of [`Series::quantiles`], in percent.
pub const PERCENTILES: [u8; 3] = [50, 90, 99];
/// Age above which a value no longer counts towards the quantiles.
const QUANTILE_WINDOW_SECS: u64 = 60;
/// Number of values that a series retains for its quantiles.
const MAX_RECENT_VALUES: usize = 128;

/// Name and value of a label.
pub type Label = (&'static str, &'static str);

static REGISTRY: Mutex<Registry> = Mutex::new(Registry(BTreeMap::new()));

/// Type of a series.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A total that only increases.
    Counter,
    /// A distribution, usually of durations in milliseconds.
    Sample,
}

/// Summary of some values.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Aggregate {
    pub count: u64,
    pub sum: f64,
    pub sum_of_squares: f64,
    pub min: f64,
    pub max: f64,
}

impl Aggregate {
    fn add(&mut self, value: f64) {
        (self.min, self.max) = match self.count {
            0 => (value, value),
            _ => (self.min.min(value), self.max.max(value)),
        };
        self.count += 1;
        self.sum += value;
        self.sum_of_squares += value * value;
    }
}

/// The current state of a counter or sample.
#[derive(Debug, Clone, PartialEq)]
pub struct Series {
    /// Dotted name, such as `nomad.nomad.plan.apply`.
    pub name: &'static str,
    pub labels: Vec<Label>,
    pub kind: Kind,
    /// All values since the process started.
    pub total: Aggregate,
    /// The values of the last complete interval.
    pub interval: Aggregate,
    /// The [`PERCENTILES`] of a sample's recent values, or `None` if it has none.
    pub quantiles: Option<[f64; 3]>,
}

/// Adds one to a counter.
pub fn increment(name: &'static str, labels: &[Label]) {
    record(Kind::Counter, name, labels, 1.0);
}

/// Adds a duration to a sample, in milliseconds.
pub fn observe(name: &'static str, labels: &[Label], duration: Duration) {
    record(Kind::Sample, name, labels, duration.as_secs_f64() * 1000.0);
}

/// Adds a value to a series.
pub fn record(kind: Kind, name: &'static str, labels: &[Label], value: f64) {
    let now = clock::uptime().as_secs();
    REGISTRY.lock().unwrap_or_else(PoisonError::into_inner).record(kind, name, labels, value, now);
}

/// Returns all series, sorted by name.
pub fn series() -> Vec<Series> {
    let now = clock::uptime().as_secs();
    REGISTRY.lock().unwrap_or_else(PoisonError::into_inner).series(now)
}

/// Adds its lifetime to a sample when it is dropped.
#[derive(Debug)]
#[must_use = "the time is measured until the timer is dropped"]
pub struct Timer {
    name: &'static str,
    started: Instant,
}

impl Timer {
    /// Starts measuring for the sample `name`.
    pub fn start(name: &'static str) -> Self {
        Self { name, started: clock::monotonic() }
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        observe(self.name, &[], self.started.elapsed());
    }
}

struct Registry(BTreeMap<&'static str, Vec<Entry>>);

struct Entry {
    labels: Vec<Label>,
    kind: Kind,
    total: Aggregate,
    /// Number of the interval of `current`.
    interval: u64,
    current: Aggregate,
    previous: Aggregate,
    /// Time in seconds and value, oldest first.
    recent: VecDeque<(u64, f64)>,
}

impl Registry {
    fn record(&mut self, kind: Kind, name: &'static str, labels: &[Label], value: f64, now: u64) {
        let entries = self.0.entry(name).or_default();
        let at = entries.iter().position(|entry| entry.labels == labels).unwrap_or_else(|| {
            entries.reserve_exact(1);
            entries.push(Entry::new(kind, labels));
            entries.len() - 1
        });
        let entry = &mut entries[at];
        entry.advance(now);
        entry.total.add(value);
        entry.current.add(value);
        if kind == Kind::Sample {
            if entry.recent.len() == MAX_RECENT_VALUES {
                entry.recent.pop_front();
            }
            entry.recent.push_back((now, value));
        }
    }

    fn series(&mut self, now: u64) -> Vec<Series> {
        let mut all = Vec::new();
        for (name, entries) in &mut self.0 {
            for entry in entries {
                entry.advance(now);
                all.push(Series {
                    name,
                    labels: entry.labels.clone(),
                    kind: entry.kind,
                    total: entry.total,
                    interval: entry.previous,
                    quantiles: entry.quantiles(),
                });
            }
        }
        all
    }
}

impl Entry {
    fn new(kind: Kind, labels: &[Label]) -> Self {
        let empty = Aggregate::default();
        Self {
            labels: labels.to_vec(),
            kind,
            total: empty,
            interval: 0,
            current: empty,
            previous: empty,
            recent: VecDeque::new(),
        }
    }

    /// Rotates the intervals, and drops the values that have expired.
    fn advance(&mut self, now: u64) {
        let interval = now / u64::from(INTERVAL_SECS);
        if interval > self.interval {
            let last = std::mem::take(&mut self.current);
            self.previous = if interval == self.interval + 1 { last } else { Aggregate::default() };
            self.interval = interval;
        }
        while self.recent.front().is_some_and(|(at, _)| at + QUANTILE_WINDOW_SECS < now) {
            self.recent.pop_front();
        }
    }

    /// Returns the quantiles by the nearest-rank method.
    fn quantiles(&self) -> Option<[f64; 3]> {
        let mut values: Vec<f64> = self.recent.iter().map(|(_, value)| *value).collect();
        values.sort_by(f64::total_cmp);
        let rank = |percent: u8| (values.len() * usize::from(percent)).div_ceil(100);
        (!values.is_empty()).then(|| PERCENTILES.map(|percent| values[rank(percent) - 1]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn totals_stay_while_intervals_and_quantiles_expire() {
        let mut registry = Registry(BTreeMap::new());
        for value in 1..=100 {
            registry.record(Kind::Sample, "a", &[], f64::from(value), 1005);
        }
        let mut at = |now| registry.series(now).remove(0);
        assert_eq!((at(1009).interval.count, at(1009).quantiles), (0, Some([50.0, 90.0, 99.0])));
        let interval = at(1010).interval;
        assert_eq!((interval.count, interval.min, interval.max), (100, 1.0, 100.0));
        assert_eq!(at(1020).interval, Aggregate::default());
        let late = at(1066);
        assert_eq!((late.total.count, late.total.sum, late.quantiles), (100, 5050.0, None));
    }

    #[test]
    fn labels_separate_series_and_retained_values_are_bounded() {
        let mut registry = Registry(BTreeMap::new());
        for _ in 0..1000 {
            registry.record(Kind::Sample, "a", &[("type", "x")], 1.0, 0);
            registry.record(Kind::Sample, "a", &[("type", "y")], 2.0, 0);
        }
        assert_eq!(registry.series(0).len(), 2);
        assert!(registry.0["a"].iter().all(|entry| entry.recent.len() == MAX_RECENT_VALUES));
    }
}

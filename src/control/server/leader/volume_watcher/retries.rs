//! Tracks the steps that are running or backing off. Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use stead_model::{Nanos, Timestamp};
use stead_sys::backoff::Backoff;

/// Delays after the failures of a step.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(30));

#[derive(Debug, Clone, Copy, Default)]
struct Attempts {
    is_running: bool,
    delay: Nanos,
    not_before: Timestamp,
}

/// The attempts at each step that is wanted or still running.
#[derive(Debug)]
pub(super) struct Retries<K>(BTreeMap<K, Attempts>);

impl<K: Ord + Clone> Retries<K> {
    pub(super) fn new() -> Self {
        Self(BTreeMap::new())
    }

    /// Returns those of the `wanted` steps that must start now, and marks them as running.
    pub(super) fn start(&mut self, wanted: BTreeSet<K>, now: Timestamp) -> Vec<K> {
        self.0.retain(|step, attempts| attempts.is_running || wanted.contains(step));
        let mut due = Vec::new();
        for step in wanted {
            let attempts = self.0.entry(step.clone()).or_default();
            if !attempts.is_running && attempts.not_before <= now {
                attempts.is_running = true;
                due.push(step);
            }
        }
        due
    }

    /// Records the result of a running step.
    pub(super) fn finish(&mut self, step: &K, has_succeeded: bool, now: Timestamp) {
        if has_succeeded {
            self.0.remove(step);
        } else if let Some(attempts) = self.0.get_mut(step) {
            let delay = Nanos::from_std(BACKOFF.after(attempts.delay.to_std()));
            *attempts = Attempts { is_running: false, delay, not_before: now.plus(delay) };
        }
    }

    /// Ends every back-off, because the cause of the failures may be gone.
    pub(super) fn reset(&mut self) {
        for attempts in self.0.values_mut() {
            *attempts = Attempts { is_running: attempts.is_running, ..Attempts::default() };
        }
    }

    /// Returns the time of the next retry.
    pub(super) fn deadline(&self) -> Option<Timestamp> {
        self.0.values().filter(|one| !one.is_running).map(|one| one.not_before).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failing_step_backs_off_and_an_idle_watcher_has_no_deadline() {
        let (mut retries, mut now) = (Retries::new(), Timestamp(1));
        let mut delays = Vec::new();
        for _ in 0..9 {
            assert_eq!(retries.start(["a"].into(), now), ["a"]);
            assert!(retries.start(["a"].into(), now).is_empty() && retries.deadline().is_none());
            retries.finish(&"a", false, now);
            assert!(retries.start(["a"].into(), now).is_empty());
            let due = retries.deadline().unwrap();
            delays.push(due.since(now).0 / 1_000_000);
            now = due;
        }
        assert_eq!(delays, [250, 500, 1000, 2000, 4000, 8000, 16_000, 30_000, 30_000]);
        retries.reset();
        assert_eq!(retries.start(["a"].into(), Timestamp(1)), ["a"]);
        retries.finish(&"a", false, now);
        assert!(retries.start(BTreeSet::new(), now).is_empty() && retries.deadline().is_none());
    }
}

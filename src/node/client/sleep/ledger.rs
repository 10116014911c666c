//! The uses of each app. One lock orders them against the steps of falling asleep.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use stead_model::JobKey;
use stead_sys::clock;
use tokio::sync::watch;

/// Time for which [`Ledger::hurry`] applies.
const HURRY_TIME: Duration = Duration::from_secs(3);

/// A position in the history of an app. A later use or hold invalidates it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Epoch(u64);

#[derive(Debug)]
struct Entry {
    used_at: Instant,
    held_until: Instant,
    /// A shorter idle period, and the time until which it applies.
    hurried: Option<(Duration, Instant)>,
    holds: usize,
    epoch: u64,
    /// Whether a task may have a `Sleep` in its mailbox.
    is_falling_asleep: bool,
}

/// Cheap to clone; clones share state.
#[derive(Debug, Clone, Default)]
pub(crate) struct Ledger {
    /// Never held across an await.
    entries: Arc<Mutex<BTreeMap<JobKey, Entry>>>,
    /// Signals changes of allocations. False until the node has had an app.
    pub(super) changed: watch::Sender<bool>,
}

/// Keeps an app from falling asleep until it is dropped.
#[derive(Debug)]
#[must_use]
pub struct Awake {
    ledger: Ledger,
    job: JobKey,
    is_use: bool,
}

impl Drop for Awake {
    fn drop(&mut self) {
        self.ledger.edit(&self.job, |entry| {
            entry.holds = entry.holds.saturating_sub(1);
            if self.is_use {
                entry.used_at = clock::monotonic();
            }
        });
    }
}

impl Ledger {
    fn edit<T>(&self, job: &JobKey, change: impl FnOnce(&mut Entry) -> T) -> T {
        let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        change(entries.entry(job.clone()).or_insert_with(|| {
            let now = clock::monotonic();
            Entry {
                used_at: now,
                held_until: now,
                hurried: None,
                holds: 0,
                epoch: 0,
                is_falling_asleep: false,
            }
        }))
    }

    /// Reports the change of an allocation, which `is_app` if it may sleep.
    pub(crate) fn notify(&self, is_app: bool) {
        self.changed.send_if_modified(|has_apps| {
            *has_apps |= is_app;
            *has_apps
        });
    }

    /// Deletes the entries that have no hold and are not `wanted`.
    pub(super) fn prune(&self, wanted: impl Fn(&JobKey) -> bool) {
        let (mut entries, now) =
            (self.entries.lock().unwrap_or_else(PoisonError::into_inner), clock::monotonic());
        entries.retain(|job, it| it.holds > 0 || it.held_until > now || wanted(job));
    }

    pub(super) fn hold(&self, job: &JobKey) -> Awake {
        self.edit(job, |it| (it.holds, it.epoch) = (it.holds + 1, it.epoch + 1));
        Awake { ledger: self.clone(), job: job.clone(), is_use: false }
    }

    pub(super) fn begin_use(&self, job: &JobKey) -> Awake {
        let mut awake = self.hold(job);
        awake.is_use = true;
        awake
    }

    pub(super) fn hold_for(&self, job: &JobKey, time: Duration) {
        let until = clock::monotonic() + time;
        self.edit(job, |it| (it.held_until, it.epoch) = (it.held_until.max(until), it.epoch + 1));
    }

    pub(super) fn hurry(&self, job: &JobKey, after: Duration) {
        self.edit(job, |entry| entry.hurried = Some((after, clock::monotonic() + HURRY_TIME)));
        self.notify(true);
    }

    /// Prevents further steps of falling asleep, and returns whether some may have been taken.
    pub(super) fn interrupt(&self, job: &JobKey) -> bool {
        self.edit(job, |entry| {
            entry.epoch += 1;
            entry.is_falling_asleep
        })
    }

    /// Returns the epoch of an app that has been idle for `after`, or else the least time until then.
    pub(super) fn idle(&self, job: &JobKey, after: Duration) -> Result<Epoch, Duration> {
        self.edit(job, |entry| {
            let hurried = entry.hurried.filter(|(_, until)| clock::monotonic() < *until);
            let after = hurried.map_or(after, |(shorter, _)| shorter.min(after));
            let due = (entry.used_at + after).max(entry.held_until);
            let left = due.saturating_duration_since(clock::monotonic());
            if left.is_zero() && entry.holds == 0 { Ok(Epoch(entry.epoch)) } else { Err(left) }
        })
    }

    /// Takes one `step` of falling asleep, unless `epoch` is over. Returns whether it succeeded.
    pub(super) fn step(&self, job: &JobKey, epoch: Epoch, step: impl FnOnce() -> bool) -> bool {
        self.edit(job, |entry| {
            entry.is_falling_asleep = true;
            Epoch(entry.epoch) == epoch && step()
        })
    }

    /// Records that the snapshots of the tasks reflect all steps.
    pub(super) fn finish(&self, job: &JobKey) {
        self.edit(job, |entry| entry.is_falling_asleep = false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_use_after_the_idle_decision_cancels_the_remaining_steps() {
        let (ledger, job) = (Ledger::default(), JobKey::new("default", "app"));
        let hold = ledger.hold(&job);
        assert!(ledger.idle(&job, Duration::ZERO).is_err());
        drop(hold);
        let epoch = ledger.idle(&job, Duration::ZERO).unwrap();
        assert!(ledger.step(&job, epoch, || true));
        drop(ledger.begin_use(&job));
        assert!(!ledger.step(&job, epoch, || true));
        assert!(ledger.interrupt(&job));
        ledger.finish(&job);
        assert!(!ledger.interrupt(&job));
    }

    #[test]
    fn a_timed_hold_survives_pruning() {
        let (ledger, job) = (Ledger::default(), JobKey::new("default", "app"));
        ledger.hold_for(&job, Duration::from_hours(1));
        ledger.prune(|_| false);
        assert!(ledger.idle(&job, Duration::ZERO).is_err());
    }
}

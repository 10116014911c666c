//! Tracks the last successful heartbeat, for `stop_on_client_after`.
//!
//! Such an allocation is stopped when no server has responded for that long, so that it does not
//! run alongside its replacement.

use std::fs::OpenOptions;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use stead_model::Nanos;
use stead_sys::clock;

/// Time a restarted agent has to reach a server before its downtime counts against allocations. A
/// server on the same host may still be starting.
const STARTUP_GRACE: Duration = Duration::from_secs(10);

/// Time of the last server contact, persisted across agent restarts.
#[derive(Debug)]
pub struct LastContact {
    /// File whose modification time is the time of the last contact.
    file: PathBuf,
    last: Mutex<Heartbeat>,
    /// Whether any allocation uses `stop_on_client_after`. Otherwise the file is not written.
    is_persisted: AtomicBool,
}

#[derive(Debug, Clone, Copy)]
struct Heartbeat {
    at: Instant,
    /// Time without contact that had already passed at `at`. Zero after the first heartbeat.
    earlier_gap: Duration,
    /// Heartbeat TTL. A shorter gap does not count as lost contact.
    ttl: Duration,
}

impl LastContact {
    /// Loads the last contact from `file`. Without the file, the last contact is now.
    pub fn open(file: PathBuf) -> Self {
        let modified = std::fs::metadata(&file).and_then(|found| found.modified());
        // Only the wall clock survives a reboot. If it went backwards, assume no downtime.
        let earlier_gap = modified.ok().and_then(|at| wall_clock().duration_since(at).ok());
        let last = Heartbeat {
            at: clock::monotonic(),
            earlier_gap: earlier_gap.unwrap_or_default(),
            ttl: Duration::ZERO,
        };
        Self { file, last: Mutex::new(last), is_persisted: AtomicBool::new(false) }
    }

    fn last(&self) -> MutexGuard<'_, Heartbeat> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a successful heartbeat. The next one is due within `ttl`.
    pub fn heard(&self, ttl: Duration) {
        *self.last() = Heartbeat { at: clock::monotonic(), earlier_gap: Duration::ZERO, ttl };
        if self.is_persisted.load(Ordering::Relaxed) {
            self.write(wall_clock());
        }
    }

    /// Returns the age and the TTL of the last heartbeat. The TTL is zero before the first one.
    pub(crate) fn age_and_ttl(&self) -> (Duration, Duration) {
        let Heartbeat { at, ttl, .. } = *self.last();
        (at.elapsed(), ttl)
    }

    /// Returns the remaining time of the heartbeat TTL.
    pub fn lease_left(&self) -> Duration {
        let Heartbeat { at, ttl, .. } = *self.last();
        ttl.saturating_sub(at.elapsed())
    }

    /// Starts persisting the time of the last contact for the next agent.
    pub fn record(&self) {
        if !self.is_persisted.swap(true, Ordering::Relaxed) {
            let Heartbeat { at, earlier_gap, .. } = *self.last();
            self.write(
                wall_clock()
                    .checked_sub(at.elapsed().saturating_add(earlier_gap))
                    .unwrap_or(UNIX_EPOCH),
            );
        }
    }

    /// Returns the time left for an allocation whose `stop_on_client_after` is `limit`.
    pub fn remaining(&self, limit: Nanos) -> Nanos {
        let Heartbeat { at, earlier_gap, ttl } = *self.last();
        let elapsed = at.elapsed();
        let first = if earlier_gap.is_zero() {
            Duration::ZERO
        } else {
            STARTUP_GRACE.saturating_sub(elapsed)
        };
        let limit = limit.to_std().max(ttl);
        let remaining = limit.saturating_sub(elapsed.saturating_add(earlier_gap)).max(first);
        Nanos(i64::try_from(remaining.as_nanos()).unwrap_or(i64::MAX))
    }

    fn write(&self, at: SystemTime) {
        let file = OpenOptions::new().create(true).truncate(false).write(true).open(&self.file);
        let written = file.and_then(|file| file.set_modified(at));
        if let Err(error) = written {
            tracing::warn!(file = %self.file.display(), %error, "failed to persist the time of the last server contact");
        }
    }
}

fn wall_clock() -> SystemTime {
    UNIX_EPOCH + Duration::from_nanos(clock::unix_nanos().unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Nanos = Nanos::from_secs(120);
    const TTL: Duration = Duration::from_secs(10);

    #[test]
    fn last_contact_survives_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("contact");
        let first = LastContact::open(file.clone());
        first.heard(TTL);
        assert!(!file.exists(), "no allocation needs the file yet");
        first.record();
        assert!(first.remaining(LIMIT) > Nanos::from_secs(60));
        assert!(
            first.remaining(Nanos::ZERO) > Nanos::from_secs(5),
            "the next heartbeat is not due yet"
        );
        first.heard(TTL);
        assert!(LastContact::open(file.clone()).remaining(LIMIT) > Nanos::from_secs(60));
        let hour = Duration::from_hours(1);
        std::fs::File::options()
            .write(true)
            .open(&file)
            .and_then(|file| file.set_modified(wall_clock() - hour))
            .unwrap();
        let second = LastContact::open(file.clone());
        second.record();
        let grace = second.remaining(LIMIT);
        assert!(
            Nanos::ZERO < grace && grace <= Nanos::from_secs(10),
            "a restarted agent gets a grace period: {grace:?}"
        );
        second.last().at -= STARTUP_GRACE;
        assert_eq!(second.remaining(LIMIT), Nanos::ZERO);
        let third = LastContact::open(file.clone());
        third.record();
        assert!(
            third.remaining(LIMIT) <= Nanos::from_secs(10),
            "a restart does not count as contact"
        );
        third.heard(TTL);
        assert!(LastContact::open(file).remaining(LIMIT) > Nanos::from_secs(60));
    }
}

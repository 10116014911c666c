//! ◇ When a server last answered this node. An allocation may be told to end when that is too long ago
//! (`stop_on_client_after`): whoever takes its place must not run beside it.

use std::fs::OpenOptions;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use stead_model::Nanos;
use stead_sys::clock;

/// How long a new agent may take to reach a server before the time without an agent is held against what runs. A server on
/// the same machine starts meanwhile.
const FIRST: Duration = Duration::from_secs(10);

/// When servers were last heard of, also by the agent before this one.
#[derive(Debug)]
pub struct Contact {
    /// Its time of change is the time of the last answer.
    file: PathBuf,
    last: Mutex<Heard>,
    /// Whether anything here ends by it. If not, the disk is left in peace.
    counts: AtomicBool,
}

#[derive(Debug, Clone, Copy)]
struct Heard {
    at: Instant,
    /// How long it had been by then, for an agent that has heard none yet.
    before: Duration,
    /// How long servers bear to hear nothing. A shorter silence is none.
    ttl: Duration,
}

impl Contact {
    /// With what an earlier agent left in `file`; without that, a server was heard just now.
    pub fn open(file: PathBuf) -> Self {
        let left = std::fs::metadata(&file).and_then(|found| found.modified());
        // The wall clock is all there is over a restart of the machine; one that went back says nothing.
        let before = left.ok().and_then(|at| wall().duration_since(at).ok());
        let last = Heard {
            at: clock::monotonic(),
            before: before.unwrap_or_default(),
            ttl: Duration::ZERO,
        };
        Self { file, last: Mutex::new(last), counts: AtomicBool::new(false) }
    }

    fn last(&self) -> MutexGuard<'_, Heard> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A server answered, and wants to be asked again within `ttl`.
    pub fn heard(&self, ttl: Duration) {
        *self.last() = Heard { at: clock::monotonic(), before: Duration::ZERO, ttl };
        if self.counts.load(Ordering::Relaxed) {
            self.write(wall());
        }
    }

    /// How much longer servers bear the silence since their last answer.
    pub fn lease_left(&self) -> Duration {
        let Heard { at, ttl, .. } = *self.last();
        ttl.saturating_sub(at.elapsed())
    }

    /// From now on the next agent knows when the last answer was.
    pub fn record(&self) {
        if !self.counts.swap(true, Ordering::Relaxed) {
            let Heard { at, before, .. } = *self.last();
            self.write(
                wall().checked_sub(at.elapsed().saturating_add(before)).unwrap_or(UNIX_EPOCH),
            );
        }
    }

    /// How long something may still go on that may do so for `limit` without an answer.
    pub fn remaining(&self, limit: Nanos) -> Nanos {
        let Heard { at, before, ttl } = *self.last();
        let own = at.elapsed();
        let first = if before.is_zero() { Duration::ZERO } else { FIRST.saturating_sub(own) };
        let limit = limit.to_std().max(ttl);
        let remaining = limit.saturating_sub(own.saturating_add(before)).max(first);
        Nanos(i64::try_from(remaining.as_nanos()).unwrap_or(i64::MAX))
    }

    fn write(&self, at: SystemTime) {
        let file = OpenOptions::new().create(true).truncate(false).write(true).open(&self.file);
        let written = file.and_then(|file| file.set_modified(at));
        if let Err(error) = written {
            tracing::warn!(file = %self.file.display(), %error, "the next agent will not know how long no server answered");
        }
    }
}

fn wall() -> SystemTime {
    UNIX_EPOCH + Duration::from_nanos(clock::unix_nanos().unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Nanos = Nanos::from_secs(120);
    const TTL: Duration = Duration::from_secs(10);

    #[test]
    fn the_next_agent_knows_how_long_no_server_answered() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("contact");
        let first = Contact::open(file.clone());
        first.heard(TTL);
        assert!(!file.exists(), "nothing ends by it");
        first.record();
        assert!(first.remaining(LIMIT) > Nanos::from_secs(60));
        assert!(
            first.remaining(Nanos::ZERO) > Nanos::from_secs(5),
            "the next answer is not due yet"
        );
        first.heard(TTL);
        assert!(Contact::open(file.clone()).remaining(LIMIT) > Nanos::from_secs(60));
        let hour = Duration::from_hours(1);
        std::fs::File::options()
            .write(true)
            .open(&file)
            .and_then(|file| file.set_modified(wall() - hour))
            .unwrap();
        let second = Contact::open(file.clone());
        second.record();
        let asks = second.remaining(LIMIT);
        assert!(Nanos::ZERO < asks && asks <= Nanos::from_secs(10), "it asks first: {asks:?}");
        second.last().at -= FIRST;
        assert_eq!(second.remaining(LIMIT), Nanos::ZERO);
        let third = Contact::open(file.clone());
        third.record();
        assert!(third.remaining(LIMIT) <= Nanos::from_secs(10), "asking is no answer");
        third.heard(TTL);
        assert!(Contact::open(file).remaining(LIMIT) > Nanos::from_secs(60));
    }
}

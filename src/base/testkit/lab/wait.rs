//! Waits for conditions.

use std::time::{Duration, Instant};

/// Deadline of every wait. Only a failing test reaches it, also on a busy host.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(90);

const MIN_PAUSE: Duration = Duration::from_millis(5);
const MAX_PAUSE: Duration = Duration::from_millis(200);

/// Polls `check` until it returns a value. Panics with `condition` after [`WAIT_TIMEOUT`].
#[track_caller]
pub fn eventually<T>(condition: &str, check: impl FnMut() -> Option<T>) -> T {
    let Some(value) = poll(check) else {
        panic!("timed out after {WAIT_TIMEOUT:?} waiting until {condition}");
    };
    value
}

/// Like [`eventually`], but returns `None` after the deadline, so destructors can use it.
pub(super) fn poll<T>(mut check: impl FnMut() -> Option<T>) -> Option<T> {
    let start = Instant::now();
    while start.elapsed() < WAIT_TIMEOUT {
        let began = Instant::now();
        if let Some(value) = check() {
            return Some(value);
        }
        // Long waits and costly checks poll less often, which leaves the CPU to the agents.
        let pause = (start.elapsed() / 8).max(began.elapsed());
        std::thread::park_timeout(pause.clamp(MIN_PAUSE, MAX_PAUSE));
    }
    None
}

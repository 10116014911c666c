//! Waiting helpers for setup and teardown. Not for measured intervals.

use std::time::Duration;

use stead_sys::clock::monotonic;

/// Timeout of any wait in a benchmark.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_mins(2);

/// Sleeps to let the system settle.
#[expect(
    clippy::disallowed_methods,
    reason = "a fixed pause between runs, not a wait for a condition"
)]
pub(crate) fn pause(time: Duration) {
    std::thread::sleep(time);
}

/// Polls until `check` returns a value. Too coarse for measured intervals.
pub(crate) fn eventually<T>(condition: &str, mut check: impl FnMut() -> Option<T>) -> T {
    let started = monotonic();
    loop {
        if let Some(value) = check() {
            return value;
        }
        assert!(started.elapsed() < WAIT_TIMEOUT, "{condition}: timed out after {WAIT_TIMEOUT:?}");
        pause(Duration::from_millis(20));
    }
}

//! Waiting helpers for setup and teardown. Not for measured intervals.

use std::time::Duration;

use stead_sys::clock::monotonic;

/// Timeout of any wait in a benchmark.
pub(crate) const PATIENCE: Duration = Duration::from_mins(2);

/// Sleeps to let the system settle.
#[expect(
    clippy::disallowed_methods,
    reason = "a fixed pause between runs, not a wait for a condition"
)]
pub(crate) fn rest(time: Duration) {
    std::thread::sleep(time);
}

/// Polls until `check` returns a value. Too coarse for measured intervals.
pub(crate) fn eventually<T>(what: &str, mut check: impl FnMut() -> Option<T>) -> T {
    let begun = monotonic();
    loop {
        if let Some(value) = check() {
            return value;
        }
        assert!(begun.elapsed() < PATIENCE, "{what}: timed out after {PATIENCE:?}");
        rest(Duration::from_millis(20));
    }
}

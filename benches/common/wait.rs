//! Waiting, where nothing is measured.

use std::time::Duration;

use stead_sys::clock::monotonic;

/// How long anything may take before a benchmark gives up.
pub(crate) const PATIENCE: Duration = Duration::from_mins(2);

/// Lets other things settle.
#[expect(
    clippy::disallowed_methods,
    reason = "a benchmark waits for a machine, not for a condition"
)]
pub(crate) fn rest(time: Duration) {
    std::thread::sleep(time);
}

/// Looks again and again until `check` gives something: only where nothing is measured.
pub(crate) fn eventually<T>(what: &str, mut check: impl FnMut() -> Option<T>) -> T {
    let begun = monotonic();
    loop {
        if let Some(value) = check() {
            return value;
        }
        assert!(begun.elapsed() < PATIENCE, "{what}: not within {PATIENCE:?}");
        rest(Duration::from_millis(20));
    }
}

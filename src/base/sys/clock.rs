//! The only module that reads clocks. Pure code takes the time as an argument.

use std::sync::LazyLock;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use nix::time::ClockId;

/// Returns the wall-clock time in nanoseconds since the Unix epoch.
#[expect(clippy::disallowed_methods, reason = "only this function may read the wall clock")]
pub fn unix_nanos() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_nanos()).unwrap_or(i64::MAX)
}

/// Returns the monotonic time, for deadlines and measurements within one process.
#[expect(clippy::disallowed_methods, reason = "only this function may read the monotonic clock")]
pub fn monotonic() -> Instant {
    Instant::now()
}

/// Returns the raw `CLOCK_MONOTONIC` value, which is comparable across processes of one boot.
pub fn uptime() -> Duration {
    // This clock exists on every Linux.
    ClockId::CLOCK_MONOTONIC.now().map(Duration::from).unwrap_or_default()
}

/// Like [`uptime`], but includes the time for which the host was suspended.
pub fn boot_time() -> Duration {
    ClockId::CLOCK_BOOTTIME.now().map(Duration::from).unwrap_or_default()
}

/// Returns the CPU time of the current thread.
pub fn thread_cpu_time() -> Duration {
    ClockId::CLOCK_THREAD_CPUTIME_ID.now().map(Duration::from).unwrap_or_default()
}

/// Returns Unix nanoseconds that advance with the monotonic clock from the first call, and so
/// ignore later wall clock changes.
pub fn steady_nanos() -> i64 {
    static FIRST: LazyLock<ClockSample> = LazyLock::new(ClockSample::now);
    let ClockSample { wall, steady } = *FIRST;
    let elapsed = monotonic().saturating_duration_since(steady).as_nanos();
    wall.saturating_add(i64::try_from(elapsed).unwrap_or(i64::MAX))
}

/// Simultaneous reading of the wall clock and the monotonic clock.
#[derive(Debug, Clone, Copy)]
pub struct ClockSample {
    wall: i64,
    steady: Instant,
}

impl ClockSample {
    /// Reads both clocks.
    pub fn now() -> Self {
        Self { wall: unix_nanos(), steady: monotonic() }
    }

    /// Returns the wall clock jump since `earlier`, in seconds; negative if it was set back. A
    /// suspend looks like a forward jump.
    pub fn set_since(self, earlier: Self) -> i64 {
        let elapsed = self.steady.saturating_duration_since(earlier.steady).as_nanos();
        let elapsed = i64::try_from(elapsed).unwrap_or(i64::MAX);
        (self.wall - earlier.wall).saturating_sub(elapsed) / 1_000_000_000
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_jumps_are_distinguished_from_elapsed_time() {
        const SECOND: i64 = 1_000_000_000;
        let first = ClockSample::now();
        let later = |elapsed: u64, wall: i64| ClockSample {
            wall: first.wall + wall * SECOND,
            steady: first.steady + Duration::from_secs(elapsed),
        };
        assert_eq!(later(60, 60).set_since(first), 0);
        assert_eq!(later(60, 3660).set_since(first), 3600);
        assert_eq!(later(60, -3540).set_since(first), -3600);
    }
}

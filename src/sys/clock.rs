//! ◇ The only reader of the clocks. Decisions get the time as an argument.

use std::sync::LazyLock;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use nix::time::ClockId;

/// Wall-clock time in nanoseconds since the Unix epoch.
#[expect(clippy::disallowed_methods, reason = "this is the one place that reads the wall clock")]
pub fn unix_nanos() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_nanos()).unwrap_or(i64::MAX)
}

/// Monotonic time, for deadlines and measurements inside one process.
#[expect(
    clippy::disallowed_methods,
    reason = "this is the one place that reads the monotonic clock"
)]
pub fn monotonic() -> Instant {
    Instant::now()
}

/// The same clock as all processes of this boot read it, for a deadline that another one keeps.
pub fn uptime() -> Duration {
    // Every Linux has that clock.
    ClockId::CLOCK_MONOTONIC.now().map(Duration::from).unwrap_or_default()
}

/// What [`unix_nanos`] would be had nobody set the clock since this process first asked.
pub fn steady_nanos() -> i64 {
    static FIRST: LazyLock<Reading> = LazyLock::new(Reading::now);
    let Reading { wall, steady } = *FIRST;
    let passed = monotonic().saturating_duration_since(steady).as_nanos();
    wall.saturating_add(i64::try_from(passed).unwrap_or(i64::MAX))
}

/// Both clocks at a moment: the one that people and time servers set, and the one that only goes on.
#[derive(Debug, Clone, Copy)]
pub struct Reading {
    wall: i64,
    steady: Instant,
}

impl Reading {
    /// As they are.
    pub fn now() -> Self {
        Self { wall: unix_nanos(), steady: monotonic() }
    }

    /// By how many seconds the first was set forward since `earlier`, or back. A machine that slept seems to have been set forward,
    /// too.
    pub fn set_since(self, earlier: Self) -> i64 {
        let passed = self.steady.saturating_duration_since(earlier.steady).as_nanos();
        let passed = i64::try_from(passed).unwrap_or(i64::MAX);
        (self.wall - earlier.wall).saturating_sub(passed) / 1_000_000_000
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_is_set_is_told_from_time_that_passes() {
        const SECOND: i64 = 1_000_000_000;
        let first = Reading::now();
        let later = |passed: u64, wall: i64| Reading {
            wall: first.wall + wall * SECOND,
            steady: first.steady + Duration::from_secs(passed),
        };
        assert_eq!(later(60, 60).set_since(first), 0);
        assert_eq!(later(60, 3660).set_since(first), 3600);
        assert_eq!(later(60, -3540).set_since(first), -3600);
    }
}

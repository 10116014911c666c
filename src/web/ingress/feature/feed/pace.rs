//! Spaces out the readings of the feed during a burst of changes.
//!
//! Each reading, and each table that follows from it, costs time in proportion to the number of
//! routes. Adding many routes would take quadratic time if every change were read on its own. A
//! few changes in a row are not delayed.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// In a burst, the interval between two readings for each service and instance.
const INTERVAL_PER_SOURCE: Duration = Duration::from_millis(4);
const MAX_INTERVAL: Duration = Duration::from_secs(1);
/// The sum of the intervals that a reader may skip.
const BURST: Duration = Duration::from_secs(4);

/// The rate limit of one reader.
#[derive(Debug, Default)]
pub(crate) struct Pace {
    /// The time at which the intervals of all readings so far have passed.
    settled_at: Option<Instant>,
}

impl Pace {
    /// Records the reading of a feed with this many `sources`.
    pub(crate) fn record(&mut self, sources: usize) {
        let interval = INTERVAL_PER_SOURCE.saturating_mul(sources.try_into().unwrap_or(u32::MAX));
        let now = Instant::now();
        let start = self.settled_at.unwrap_or(now).clamp(now, now + BURST);
        self.settled_at = Some(start + interval.min(MAX_INTERVAL));
    }

    /// Waits until the next reading is allowed. Cancel-safe.
    pub(crate) async fn wait(&self) {
        let due = self.settled_at.and_then(|at| at.checked_sub(BURST));
        if let Some(due) = due.filter(|due| *due > Instant::now()) {
            sleep_until(due).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn time_of(pace: &mut Pace, readings: u32, sources: usize) -> Duration {
        let start = Instant::now();
        for _ in 0..readings {
            pace.wait().await;
            pace.record(sources);
        }
        start.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_burst_on_a_large_feed_is_delayed() {
        assert!(time_of(&mut Pace::default(), 100, 10).await.is_zero());
        let pace = &mut Pace::default();
        assert!(time_of(pace, 5, 5000).await.is_zero());
        assert_eq!(time_of(pace, 10, 5000).await.as_secs(), 10);
        // Readings that did not wait add no delay.
        (0..100).for_each(|_| pace.record(5000));
        assert_eq!(time_of(pace, 1, 5000).await.as_secs(), 1);
    }
}

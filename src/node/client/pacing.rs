//! Batches a burst of changes for a loop whose every pass visits all allocations of the node.
//!
//! One pass per change would make stopping many allocations quadratic. During a burst the loop
//! therefore pauses between passes, for a time proportional to the number of allocations. A new
//! allocation ends the burst, so single changes and starts are not delayed.
//!
//! Pure: no I/O, clock or randomness.

use std::time::Duration;

use stead_model::{MonotonicTime, Nanos};

/// Passes of a burst that run without a pause.
const UNPACED_PASSES: u32 = 8;
/// A burst ends after this long without a change.
const BURST_GAP: Nanos = Nanos(250_000_000);
const PAUSE_PER_ALLOC: Duration = Duration::from_micros(200);
const MAX_PAUSE: Duration = Duration::from_millis(500);

/// Burst detection of one loop.
#[derive(Debug, Default)]
pub(crate) struct Pacer {
    /// Number of passes in the current burst.
    passes: u32,
    /// Number of allocations at the last pass.
    allocs: usize,
    /// Time of the last pass, and the pause that followed it.
    last: Option<(MonotonicTime, Duration)>,
}

impl Pacer {
    /// Records a pass over `allocs` allocations, and returns the pause before the next one.
    pub(crate) fn after_pass(&mut self, allocs: usize, now: MonotonicTime) -> Duration {
        let is_burst = allocs <= self.allocs
            && self
                .last
                .is_some_and(|(at, pause)| now.since(at).to_std() < pause + BURST_GAP.to_std());
        self.passes = if is_burst { self.passes.saturating_add(1) } else { 0 };
        let paced = if self.passes < UNPACED_PASSES { 0 } else { allocs };
        let pause = PAUSE_PER_ALLOC.saturating_mul(u32::try_from(paced).unwrap_or(u32::MAX));
        let pause = pause.min(MAX_PAUSE);
        (self.allocs, self.last) = (allocs, Some((now, pause)));
        pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLISECOND: i64 = 1_000_000;

    /// Returns the number of allocations visited while `allocs` stop at intervals of 2 ms.
    fn visits(allocs: usize) -> usize {
        let (mut pacer, mut now, mut visits) = (Pacer::default(), 0, 0);
        while now < i64::try_from(allocs).unwrap() * 2 * MILLISECOND {
            let pause = pacer.after_pass(allocs, MonotonicTime(now));
            now += i64::try_from(pause.as_nanos()).unwrap().max(2 * MILLISECOND);
            visits += allocs;
        }
        visits
    }

    #[test]
    fn work_of_a_burst_is_linear() {
        assert!(visits(500) <= 11 * visits(50), "{} and {}", visits(500), visits(50));
    }

    #[test]
    fn starts_and_sporadic_changes_cause_no_pause() {
        let (mut starts, mut sporadic) = (Pacer::default(), Pacer::default());
        for (step, allocs) in (0..100).zip(1000..) {
            assert!(starts.after_pass(allocs, MonotonicTime(step * MILLISECOND)).is_zero());
            assert!(sporadic.after_pass(1000, MonotonicTime(step * 300 * MILLISECOND)).is_zero());
        }
    }
}

//! Keeps the ledger's periods at their length when the clock jumps.
//!
//! Pure: no I/O, clock or randomness.

use stead_sys::timeline::Timeline;

use super::{Ledger, Status};

const SECOND: i64 = 1_000_000_000;

impl Ledger {
    /// Converts the ledger's times, if it was just loaded or the clock has jumped.
    pub(crate) fn follow_clock(&mut self, timeline: Timeline) {
        let jump = self.timeline.as_ref().map(|old| timeline.total_jump() - old.total_jump());
        let secs = jump.unwrap_or_default() / SECOND;
        for time in self.pending.values_mut().chain(self.mutes.values_mut()) {
            *time += secs;
        }
        for problem in &mut self.problems {
            if problem.sent != 0 {
                problem.sent = (problem.sent + secs).min(timeline.now() / SECOND);
            }
            if let Status::Clearing(time) | Status::Resolved(time) = &mut problem.status {
                *time = (*time + secs).min(timeline.now() / SECOND);
            }
        }
        // A mark in the future would hide all new events.
        for mark in [&mut self.last_exit_ns, &mut self.last_rollback_ns] {
            if *mark > timeline.now() {
                *mark = timeline.corrected(*mark);
            }
        }
        self.timeline = Some(timeline);
    }

    /// Converts the time of a past event, in Unix seconds, to the current clock.
    pub(crate) fn corrected(&self, time: i64) -> i64 {
        self.timeline.as_ref().map_or(time, |timeline| timeline.corrected_secs(time))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_is_set_back_hides_no_failure() {
        let (ahead, right) = (1_800_018_000, 1_800_000_000);
        let mut timeline = Timeline::new(0, ahead * SECOND);
        let mut ledger = Ledger { last_exit_ns: ahead * SECOND, ..Ledger::default() };
        ledger.follow_clock(timeline.clone());
        ledger.mute("job web", ahead);
        ledger.unmute("job web", ahead);
        timeline.observe(60 * SECOND, (right + 60) * SECOND);
        ledger.follow_clock(timeline);
        assert_eq!(ledger.muted_until("job web"), right + 2);
        assert_eq!((ledger.last_exit_ns, ledger.corrected(ahead)), (right * SECOND, right));
    }
}

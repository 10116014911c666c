//! The history of a wall clock that can jump, measured against a clock that cannot.
//!
//! Stored times are readings of the clock as it was then. The timeline has one segment for each
//! period between two jumps, and so converts such a reading to the clock as it is now. Times and
//! durations are nanoseconds unless their name has another unit.
//!
//! Pure: no I/O, clock or randomness.

const SECOND: i64 = 1_000_000_000;
const HOUR: i64 = 3600 * SECOND;
/// Smallest change that counts as a jump. Routine NTP corrections are smaller.
const MIN_JUMP: i64 = 10 * SECOND;
/// Assumed limit of an error that no jump reveals: the difference between any two time zones.
pub const MAX_UNSEEN_ERROR: i64 = 26 * HOUR;
/// Time that NTP gets to correct a clock, before the clock counts as roughly right.
const SETTLING_TIME: i64 = HOUR;
const MAX_SEGMENTS: usize = 16;

/// A period without a jump. Neighbors overlap, because a jump lies between two observations.
#[derive(Debug, Clone, Copy)]
struct Segment {
    start: i64,
    end: i64,
    /// The wall clock minus the reference clock.
    offset: i64,
}

impl Segment {
    fn contains(&self, time: i64) -> bool {
        (self.start - MIN_JUMP..=self.end + MIN_JUMP).contains(&time.saturating_sub(self.offset))
    }
}

/// The observations of one process.
#[derive(Debug, Clone)]
pub struct Timeline {
    /// Oldest first.
    earlier: Vec<Segment>,
    current: Segment,
    total_jump: i64,
    /// The last reference time at which an unobserved clock can have stored a time.
    unseen_until: i64,
}

impl Timeline {
    /// Starts with simultaneous readings of the reference clock and the wall clock.
    pub fn new(reference: i64, wall: i64) -> Self {
        let current = Segment { start: reference, end: reference, offset: wall - reference };
        Self { earlier: Vec::new(), current, total_jump: 0, unseen_until: reference }
    }

    /// Records that another clock has stored times until the last observation.
    pub fn take_over(&mut self) {
        self.unseen_until = self.current.end;
    }

    /// Adds a later pair of readings, and returns whether the wall clock has jumped.
    pub fn observe(&mut self, reference: i64, wall: i64) -> bool {
        let (before, offset) = (self.current, wall - reference);
        self.current = Segment { end: reference, offset, ..before };
        let jump = offset.saturating_sub(before.offset);
        if jump.saturating_abs() < MIN_JUMP {
            return false;
        }
        if self.earlier.len() == MAX_SEGMENTS {
            self.unseen_until = self.unseen_until.max(self.earlier.remove(0).end);
        }
        self.earlier.push(Segment { end: reference, ..before });
        self.current.start = before.end;
        self.total_jump = self.total_jump.saturating_add(jump);
        true
    }

    /// Returns the last reading of the wall clock.
    pub fn now(&self) -> i64 {
        self.current.end + self.current.offset
    }

    /// Returns the sum of all jumps. Only a jump changes it.
    pub fn total_jump(&self) -> i64 {
        self.total_jump
    }

    /// Returns the size of the last jump, which is negative if the clock was set back.
    pub fn last_jump(&self) -> Option<i64> {
        self.earlier.last().map(|before| self.current.offset.saturating_sub(before.offset))
    }

    /// Returns the time since the last jump, or else since the first observation.
    pub fn steady_for(&self) -> i64 {
        self.current.end - self.earlier.last().map_or(self.current.start, |before| before.end)
    }

    /// Converts the stored time of a past event to the current clock. Zero means "never", and stays.
    ///
    /// A time that the clock has shown twice counts as the later one. A time that it has not shown
    /// precedes the first observation or [`Self::take_over`], and is attributed to the setting that
    /// has lasted longest.
    pub fn corrected(&self, time: i64) -> i64 {
        if time == 0 {
            return 0;
        }
        let all = || self.earlier.iter().chain([&self.current]);
        let convert =
            |from: &Segment| time.saturating_sub(from.offset).saturating_add(self.current.offset);
        if let Some(segment) = all().rfind(|segment| segment.contains(time)) {
            return convert(segment);
        }
        let longest = all().max_by_key(|segment| segment.end - segment.start);
        longest.map_or(time, convert).min(self.unseen_until.saturating_add(self.current.offset))
    }

    /// Like [`Self::corrected`], in Unix seconds.
    pub fn corrected_secs(&self, time: i64) -> i64 {
        self.corrected(time.saturating_mul(SECOND)) / SECOND
    }

    /// Returns a lower bound of the time since a stored time, for decisions to delete.
    pub fn min_age(&self, time: i64) -> i64 {
        let apparent = self.now().saturating_sub(time);
        apparent.min(self.steady_for()).max(apparent.saturating_sub(self.max_error()))
    }

    /// Returns the apparent age from which [`Self::min_age`] is at least `retention`.
    pub fn safe_retention(&self, retention: i64) -> i64 {
        if self.steady_for() >= retention {
            return retention;
        }
        retention.saturating_add(self.max_error())
    }

    /// Returns the most by which a time from before the current segment can appear too old.
    fn max_error(&self) -> i64 {
        if self.steady_for() < SETTLING_TIME {
            return i64::MAX;
        }
        let gains = self.earlier.iter().map(|it| self.current.offset.saturating_sub(it.offset));
        gains.fold(0, i64::max).saturating_add(MAX_UNSEEN_ERROR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: i64 = 1_800_000_000 * SECOND;
    const MINUTE: i64 = 60 * SECOND;

    /// Reads a clock every minute, `minutes` times with each error in hours. Also returns the
    /// true time and the value of each reading.
    fn observed(errors: [i64; 3], minutes: usize) -> (Timeline, Vec<(i64, i64)>) {
        let errors = errors.into_iter().flat_map(|error| std::iter::repeat_n(error, minutes));
        let read =
            |(error, minute): (i64, i64)| (minute * MINUTE, START + minute * MINUTE + error * HOUR);
        let readings: Vec<_> = errors.zip(0..).map(read).collect();
        let mut timeline = Timeline::new(0, readings[0].1);
        for (reference, wall) in &readings {
            timeline.observe(*reference, *wall);
        }
        (timeline, readings)
    }

    fn histories() -> impl Iterator<Item = [i64; 3]> {
        const ERRORS: [i64; 5] = [-400_000, -5, 0, 5, 90_000];
        (0..125).map(|n: usize| [n % 5, n / 5 % 5, n / 25].map(|at| ERRORS[at]))
    }

    #[test]
    fn a_delay_keeps_its_length_across_any_jumps() {
        for errors in histories() {
            let (timeline, readings) = observed(errors, 20);
            for (at, wall) in readings {
                let left = timeline.corrected(wall) + HOUR - timeline.now();
                assert_eq!(left, at + MINUTE, "{errors:?}");
            }
        }
    }

    #[test]
    fn nothing_expires_early() {
        for errors in histories() {
            let (timeline, readings) = observed(errors, 400);
            for (at, wall) in readings {
                let age = 1199 * MINUTE - at;
                assert!(timeline.min_age(wall) <= age, "{errors:?}");
                assert!(timeline.now() - wall < timeline.safe_retention(age + 1), "{errors:?}");
            }
        }
    }

    #[test]
    fn a_future_time_of_the_previous_leader_counts_from_the_election() {
        let (mut timeline, _) = observed([0; 3], 40);
        timeline.take_over();
        timeline.observe(2 * HOUR, START + 2 * HOUR);
        assert_eq!(timeline.corrected(START + 5 * HOUR), timeline.now() - MINUTE);
        assert_eq!(timeline.corrected(START - HOUR), START - HOUR);
    }

    #[test]
    fn times_from_before_the_start_still_age() {
        let (timeline, _) = observed([0; 3], 40);
        assert_eq!(timeline.corrected(START + 5 * HOUR), START);
        assert_eq!(timeline.corrected(START - 5 * HOUR), START - 5 * HOUR);
        assert_eq!(timeline.min_age(START - 5 * HOUR), 119 * MINUTE);
        assert_eq!(timeline.min_age(timeline.now() - 100 * HOUR), 74 * HOUR);
        assert_eq!(timeline.safe_retention(HOUR), HOUR);
    }
}

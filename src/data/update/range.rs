//! Decides from the times of builds whether the tags that a task follows are still maintained.
//!
//! A higher tag alone proves nothing: `postgres:16` gets its fixes on the same day as 17.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

/// Seconds after which a range without a new build is idle. Long-term releases are often quarterly.
const MAX_PAUSE: i64 = 100 * 86_400;
/// Seconds within which the builds of two series count as one round of releases.
const ROUND: i64 = 30 * 86_400;

/// The condition of the tags that a task follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum RangeState {
    /// Nothing shows that it has ended.
    Open,
    /// Its last build is old, and the higher tags were not listed.
    Idle,
    /// Its last build is old, and a higher tag was built well after it.
    Ended,
}

impl RangeState {
    /// Judges a range by its last build alone. All times are Unix seconds.
    pub(crate) fn unlisted(built: Option<i64>, now: i64) -> Self {
        if built.is_some_and(|at| at + MAX_PAUSE < now) { Self::Idle } else { Self::Open }
    }

    /// Judges a range by its last build and that of the highest tag above it.
    pub(crate) fn listed(built: Option<i64>, higher: Option<i64>, now: i64) -> Self {
        let is_behind = built.zip(higher).is_some_and(|(own, higher)| own + ROUND < higher);
        if is_behind && Self::unlisted(built, now) == Self::Idle { Self::Ended } else { Self::Open }
    }
}

#[cfg(test)]
mod tests {
    use super::RangeState::{self, Ended, Open};

    #[test]
    fn a_range_ends_only_if_later_releases_leave_it_out() {
        for (own, higher, expected) in [
            (Some(120), Some(60), Ended),
            (Some(92), Some(0), Open),
            (Some(400), Some(390), Open),
            (Some(400), None, Open),
            (None, Some(0), Open),
        ] {
            let ago = |days: Option<i64>| days.map(|days| -days * 86_400);
            assert_eq!(
                RangeState::listed(ago(own), ago(higher), 0),
                expected,
                "{own:?} {higher:?}"
            );
        }
    }
}

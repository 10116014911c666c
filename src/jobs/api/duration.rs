//! Go-compatible durations. Pure: no I/O, clock or randomness.

use stead_model::Nanos;
pub use stead_model::duration::{DurationError, format, parse};

/// Rounds to the nearest multiple of `unit`, with halves away from zero.
#[must_use]
pub fn round(duration: Nanos, unit: Nanos) -> Nanos {
    if unit.0 <= 0 {
        return duration;
    }
    let (nanos, unit) = (i128::from(duration.0), i128::from(unit.0));
    let away = if nanos < 0 { -unit / 2 } else { unit / 2 };
    let rounded = (nanos + away) / unit * unit;
    Nanos(i64::try_from(rounded).unwrap_or(if nanos < 0 { i64::MIN } else { i64::MAX }))
}

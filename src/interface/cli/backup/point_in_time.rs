//! Parses the value of `backup restore -time`.
//!
//! Pure: no I/O, clock or randomness.

use jiff::civil::{Date, DateTime};
use jiff::tz::TimeZone;
use stead_model::{Timestamp, duration};

const NANOS_PER_SEC: i64 = 1_000_000_000;

/// Returns the last instant that `text` covers: a time as `backup list` prints it includes the
/// rest of its second, and a date the whole day. A time without an offset is in `zone`.
pub(super) fn parse(text: &str, now: i64, zone: &TimeZone) -> Result<Timestamp, String> {
    let local = || {
        let time: DateTime = if text.contains(['T', 't', ' ']) {
            text.parse().ok()?
        } else {
            text.parse::<Date>().ok()?.at(23, 59, 59, 0)
        };
        i64::try_from(zone.to_timestamp(time).ok()?.as_nanosecond()).ok()
    };
    let age = || match text.strip_suffix('d') {
        Some(days) => i64::from(days.parse::<u16>().ok()?).checked_mul(86_400 * NANOS_PER_SEC),
        None => duration::parse(text).ok().map(|age| age.0).filter(|age| *age > 0),
    };
    let absolute = Timestamp::parse_rfc3339(text).map(|time| time.0);
    let nanos = absolute.or_else(local).or_else(|| now.checked_sub(age()?));
    let last = nanos.filter(|nanos| *nanos > 0).map(|nanos| match nanos % NANOS_PER_SEC {
        0 => nanos.saturating_add(NANOS_PER_SEC - 1),
        _ => nanos,
    });
    last.map(Timestamp).ok_or_else(|| {
        "expected a time such as 2026-03-01, '2026-03-01 14:30' or 2026-03-01T14:30:00Z, or an age \
         such as 36h or 7d"
            .to_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_dates_and_ages_select_their_last_instant() {
        let now = Timestamp::parse_rfc3339("2026-03-10T12:00:00.5Z").unwrap().0;
        let zone = TimeZone::fixed(jiff::tz::offset(2));
        for (text, expected) in [
            ("2026-03-01T14:30:00Z", "2026-03-01T14:30:00.999999999Z"),
            ("2026-03-01 14:30", "2026-03-01T12:30:00.999999999Z"),
            ("2026-03-01", "2026-03-01T21:59:59.999999999Z"),
            ("36h", "2026-03-09T00:00:00.5Z"),
            ("7d", "2026-03-03T12:00:00.5Z"),
        ] {
            assert_eq!(parse(text, now, &zone).unwrap().rfc3339(), expected);
        }
        for text in ["", "yesterday", "-3h", "2026-02-30", "1960-01-01", "9999-01-01", "65535d"] {
            assert!(parse(text, now, &zone).is_err(), "{text}");
        }
    }
}

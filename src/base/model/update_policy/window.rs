//! Maintenance windows, such as `Sat,Sun 23:00-02:00 Europe/Berlin`.
//!
//! Pure: no I/O, clock or randomness.

use std::str::FromStr;

use jiff::ToSpan as _;
use jiff::civil::{Date, Time};
use jiff::tz::TimeZone;

use crate::Timestamp;

const DAYS: [&str; 7] = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"];

/// The times at which an update may start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Window {
    /// The days on which the window opens, from Monday.
    days: [bool; 7],
    start: Time,
    /// On the next day if it is not after `start`.
    end: Time,
    zone: TimeZone,
}

impl FromStr for Window {
    /// A description of the expected text.
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const FORM: &str = "optional days, a time range and an optional time zone, such as \
                            `Sat,Sun 03:00-05:00 Europe/Berlin`";
        let mut words = text.split_whitespace().peekable();
        let days = match words.next_if(|word| !word.contains(':')) {
            Some(list) => parse_days(list).ok_or(FORM)?,
            None => [true; 7],
        };
        let (start, end) = words.next().and_then(|range| range.split_once('-')).ok_or(FORM)?;
        let (start, end) = parse_time(start).zip(parse_time(end)).ok_or(FORM)?;
        let zone = words.next().map_or(Ok(TimeZone::UTC), TimeZone::get);
        let zone =
            zone.map_err(|_| "an IANA time zone after the times, such as `Europe/Berlin`")?;
        if words.next().is_some() { Err(FORM) } else { Ok(Self { days, start, end, zone }) }
    }
}

fn parse_days(list: &str) -> Option<[bool; 7]> {
    let index = |name: &str| DAYS.iter().position(|day| day.eq_ignore_ascii_case(name));
    let mut days = [false; 7];
    for range in list.split(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let (first, last) = (index(first)?, index(last)?);
        for offset in 0..=(last + 7 - first) % 7 {
            days[(first + offset) % 7] = true;
        }
    }
    Some(days)
}

fn parse_time(text: &str) -> Option<Time> {
    if text == "24:00" {
        return Some(Time::midnight());
    }
    let (hour, minute) = text.split_once(':')?;
    Time::new(hour.parse().ok()?, minute.parse().ok()?, 0, 0).ok()
}

impl Window {
    /// Returns `time` if the window is open then, and otherwise the time at which it next opens.
    pub fn next_open(&self, time: Timestamp) -> Timestamp {
        let instant = jiff::Timestamp::from_nanosecond(time.0.into()).unwrap_or_default();
        let today = self.zone.to_datetime(instant).date();
        // A change to daylight saving time can remove one week's window.
        let days = (-1_i64..=15).filter_map(|offset| today.checked_add(offset.days()).ok());
        let mut periods = days.filter_map(|day| self.period(day));
        let next = periods.find(|(start, end)| start < end && time < *end);
        next.map_or(Timestamp(i64::MAX), |(start, _)| start.max(time))
    }

    /// Returns the start and the end of the window that opens on `day`.
    fn period(&self, day: Date) -> Option<(Timestamp, Timestamp)> {
        let weekday = usize::try_from(day.weekday().to_monday_zero_offset()).ok()?;
        let last_day = if self.end > self.start { day } else { day.tomorrow().ok()? };
        let at = |day: Date, time: Time| {
            let instant = self.zone.to_timestamp(day.to_datetime(time)).ok()?;
            instant.as_nanosecond().try_into().ok().map(Timestamp)
        };
        at(day, self.start).zip(at(last_day, self.end)).filter(|_| self.days[weekday])
    }
}

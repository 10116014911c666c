//! Cron expressions for periodic jobs.
//!
//! ```text
//! [seconds] minutes hours day-of-month month day-of-week [years]
//! @yearly   @annually   @monthly   @weekly   @daily   @hourly
//! ```
//!
//! `*` and `?` match every value. `1-5`, `*/10`, `5/10`, `1,15` and names such as `mon` or
//! `january` have their usual meaning. The day fields also accept `L` (last day of the month), `LW`
//! (last weekday of the month), `15W` (weekday nearest to the 15th), `5L` (last Friday) and `1#2`
//! (second Monday). If both day fields are restricted, a date matches when either does.
//!
//! Expressions match local wall-clock time: the times that a DST change skips fire once, at the
//! change, unless the expression matches every hour. A repeated time fires twice.
//!
//! Differences from Nomad: skipped times fire, a reversed range is an error (Nomad accepts it and
//! never launches), `1-7` includes Sunday, and day-of-week `01` is Monday (Nomad reads it as Sunday).
//!
//! The `croner` crate is not used, because it rejects expressions that Nomad accepts (`january`,
//! `1,,2`), reads others differently (`1/2` as a day of the week) and has its own error messages.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use jiff::civil::{Date, DateTime, Time, Weekday};
use jiff::tz::TimeZone;

use super::Timestamp;
use super::policy::PeriodicConfig;

/// An invalid cron expression. The messages are Nomad's where Nomad also rejects the input.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CronError {
    /// There are fewer than five fields.
    #[error("missing field(s)")]
    MissingFields,
    /// A field is empty.
    #[error("{0} field: missing directive")]
    Empty(&'static str),
    /// A list element cannot be parsed.
    #[error("syntax error in {0} field: '{1}'")]
    Syntax(&'static str, String),
    /// A step is zero or exceeds the field's maximum.
    #[error("invalid interval {0}")]
    Interval(String),
    /// A range ends before it starts.
    #[error("reversed range '{1}' in {0} field: split it into two ranges")]
    Backwards(&'static str, String),
}

/// Allowed values of a field.
#[derive(Debug, Clone, Copy)]
struct Field {
    name: &'static str,
    min: i16,
    max: i16,
    names: &'static [&'static str],
}

const SECOND: Field = Field { name: "second", min: 0, max: 59, names: &[] };
const MINUTE: Field = Field { name: "minute", min: 0, max: 59, names: &[] };
const HOUR: Field = Field { name: "hour", min: 0, max: 23, names: &[] };
const DAY: Field = Field { name: "day-of-month", min: 1, max: 31, names: &[] };
const MONTH: Field = Field { name: "month", min: 1, max: 12, names: MONTHS };
const WEEKDAY: Field = Field { name: "day-of-week", min: 0, max: 6, names: WEEKDAYS };
const YEAR: Field = Field { name: "year", min: 1970, max: 2099, names: &[] };

const MONTHS: &[&str] = &[
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];
const WEEKDAYS: &[&str] =
    &["sunday", "monday", "tuesday", "wednesday", "thursday", "friday", "saturday"];

type Values = BTreeSet<i16>;

/// Day specifiers that depend on the month's calendar.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Special {
    /// `L`.
    Last,
    /// `LW`.
    LastWorkday,
    /// `15W`.
    NearestWorkday(i8),
    /// `5L`.
    LastOf(Weekday),
    /// `1#2`.
    Nth(Weekday, i8),
}

/// A parsed day-of-month or day-of-week field.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Days {
    all: bool,
    values: Values,
    special: Vec<Special>,
}

/// A parsed cron expression.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cron {
    seconds: Values,
    minutes: Values,
    hours: Values,
    month_days: Days,
    months: Values,
    week_days: Days,
    years: Values,
}

impl Cron {
    /// Parses an expression.
    pub fn parse(text: &str) -> Result<Self, CronError> {
        let mut fields: Vec<&str> = text.split_whitespace().collect();
        let macros = match fields.first().copied() {
            Some("@yearly" | "@annually") => "0 0 1 1 *",
            Some("@monthly") => "0 0 1 * *",
            Some("@weekly") => "0 0 * * 0",
            Some("@daily") => "0 0 * * *",
            Some("@hourly") => "0 * * * *",
            _ => "",
        };
        if !macros.is_empty() {
            fields = macros.split(' ').collect();
        }
        // Like Nomad, ignore anything after the seventh field.
        let [second, minute, hour, day, month, weekday, year] = match *fields.as_slice() {
            [minute, hour, day, month, weekday] => ["0", minute, hour, day, month, weekday, "*"],
            [minute, hour, day, month, weekday, year] => {
                ["0", minute, hour, day, month, weekday, year]
            }
            [second, minute, hour, day, month, weekday, year, ..] => {
                [second, minute, hour, day, month, weekday, year]
            }
            _ => return Err(CronError::MissingFields),
        };
        Ok(Self {
            seconds: SECOND.values(second)?,
            minutes: MINUTE.values(minute)?,
            hours: HOUR.values(hour)?,
            month_days: DAY.days(day, month_day)?,
            months: MONTH.values(month)?,
            week_days: WEEKDAY.days(weekday, week_day)?,
            years: YEAR.values(year)?,
        })
    }

    /// Returns the first matching time after `after`, or `None` if there is none.
    pub fn next(&self, after: Timestamp, zone: &TimeZone) -> Option<Timestamp> {
        let second = after.0.div_euclid(1_000_000_000) + 1;
        let mut from = jiff::Timestamp::from_second(second).ok()?;
        // The UTC offset is constant between two zone transitions, so search one such interval at a
        // time.
        loop {
            let offset = zone.to_offset(from);
            let before = zone.to_offset(jiff::Timestamp::from_second(from.as_second() - 1).ok()?);
            if before < offset
                && self.hours.len() < 24
                && self.next_local(before.to_datetime(from))? < offset.to_datetime(from)
            {
                return Some(Timestamp(from.as_second() * 1_000_000_000));
            }
            let found = self.next_local(offset.to_datetime(from))?;
            let found = offset.to_timestamp(found).ok()?;
            match zone.following(from).next().map(|change| change.timestamp()) {
                Some(change) if found >= change => from = change,
                Some(_) | None => return Some(Timestamp(found.as_second() * 1_000_000_000)),
            }
        }
    }

    fn next_local(&self, from: DateTime) -> Option<DateTime> {
        let mut date = self.next_date(from.date())?;
        if date == from.date() {
            if let Some(time) = self.next_time(from.time()) {
                return Some(date.to_datetime(time));
            }
            date = self.next_date(date.tomorrow().ok()?)?;
        }
        self.next_time(Time::midnight()).map(|time| date.to_datetime(time))
    }

    fn next_date(&self, from: Date) -> Option<Date> {
        let mut date = from;
        loop {
            let year = *self.years.range(date.year()..).next()?;
            if year != date.year() {
                date = Date::new(year, 1, 1).ok()?;
            } else if !self.months.contains(&i16::from(date.month())) {
                date = date.last_of_month().tomorrow().ok()?;
            } else if self.is_day(date) {
                return Some(date);
            } else {
                date = date.tomorrow().ok()?;
            }
        }
    }

    fn is_day(&self, date: Date) -> bool {
        let weekday = i16::from(date.weekday().to_sunday_zero_offset());
        let in_month = || self.month_days.has(i16::from(date.day()), date);
        let in_week = || self.week_days.has(weekday, date);
        match (self.month_days.all, self.week_days.all) {
            (true, true) => true,
            (false, true) => in_month(),
            (true, false) => in_week(),
            (false, false) => in_month() || in_week(),
        }
    }

    fn next_time(&self, from: Time) -> Option<Time> {
        let (hour, minute, second) =
            (i16::from(from.hour()), i16::from(from.minute()), i16::from(from.second()));
        for &h in self.hours.range(hour..) {
            for &m in self.minutes.range(if h == hour { minute } else { 0 }..) {
                let min_second = if (h, m) == (hour, minute) { second } else { 0 };
                if let Some(&s) = self.seconds.range(min_second..).next() {
                    let part = |value: i16| i8::try_from(value).ok();
                    return Time::new(part(h)?, part(m)?, part(s)?, 0).ok();
                }
            }
        }
        None
    }
}

impl Days {
    fn has(&self, value: i16, date: Date) -> bool {
        self.values.contains(&value) || self.special.iter().any(|special| special.is(date))
    }
}

impl Special {
    fn is(self, date: Date) -> bool {
        match self {
            Self::Last => date == date.last_of_month(),
            Self::LastWorkday => Some(date) == nearest_workday(date.last_of_month()),
            Self::NearestWorkday(day) => {
                let target = Date::new(date.year(), date.month(), day).ok();
                target.and_then(nearest_workday) == Some(date)
            }
            Self::LastOf(weekday) => {
                date.weekday() == weekday && date.day() > date.days_in_month() - 7
            }
            Self::Nth(weekday, nth) => date.weekday() == weekday && (date.day() - 1) / 7 + 1 == nth,
        }
    }
}

/// Returns the weekday (Monday to Friday) nearest to `date` within its month.
fn nearest_workday(date: Date) -> Option<Date> {
    let moved = match date.weekday() {
        Weekday::Saturday if date.day() == 1 => 2,
        Weekday::Saturday => -1,
        Weekday::Sunday if date.day() == date.days_in_month() => -2,
        Weekday::Sunday => 1,
        Weekday::Monday
        | Weekday::Tuesday
        | Weekday::Wednesday
        | Weekday::Thursday
        | Weekday::Friday => 0,
    };
    Date::new(date.year(), date.month(), date.day() + moved).ok()
}

impl Field {
    fn syntax(&self, part: &str) -> CronError {
        CronError::Syntax(self.name, part.to_owned())
    }

    fn values(&self, text: &str) -> Result<Values, CronError> {
        let days = self.days(text, |_| None)?;
        Ok(if days.all { (self.min..=self.max).collect() } else { days.values })
    }

    /// Parses a field. `special` parses the calendar-dependent specifiers.
    fn days(&self, text: &str, special: fn(&str) -> Option<Special>) -> Result<Days, CronError> {
        let mut days = Days { all: false, values: Values::new(), special: Vec::new() };
        let mut parts = text.split(',').filter(|part| !part.is_empty()).peekable();
        if parts.peek().is_none() {
            return Err(CronError::Empty(self.name));
        }
        for part in parts {
            let lower = part.to_lowercase();
            if matches!(part, "*" | "?") {
                days.all = true;
            } else if let Some(special) = special(&lower) {
                days.special.push(special);
            } else {
                let found = self.range(&lower);
                // Quote the element in its original case.
                days.values.extend(match found {
                    Err(CronError::Syntax(..)) => return Err(self.syntax(part)),
                    found => found?,
                });
            }
        }
        Ok(days)
    }

    /// Parses `5`, `1-5`, `*/10`, `5/10` or `1-5/2`.
    fn range(&self, part: &str) -> Result<Values, CronError> {
        let (range, step) = match part.split_once('/') {
            Some((range, step)) => (range, Some(step)),
            None => (part, None),
        };
        let (from, to) = match range.split_once('-') {
            Some((from, to)) => (self.value(from, part)?, self.value(to, part)?),
            None if range == "*" && step.is_some() => (self.min, self.max),
            None => {
                let from = self.value(range, part)?;
                (from, if step.is_some() { self.max } else { from })
            }
        };
        let step = match step {
            None => 1,
            Some(step) if step.bytes().all(|b| b.is_ascii_digit()) && !step.is_empty() => step
                .parse::<i16>()
                .ok()
                .filter(|_| step.len() <= 2)
                .filter(|step| (1..=self.max).contains(step))
                .ok_or_else(|| CronError::Interval(part.to_owned()))?,
            Some(_) => return Err(self.syntax(part)),
        };
        if from > to {
            return Err(CronError::Backwards(self.name, part.to_owned()));
        }
        let is_weekday = self.name == WEEKDAY.name;
        let values = (from..=to).step_by(usize::try_from(step).unwrap_or(1));
        Ok(values.map(|value| if is_weekday { value % 7 } else { value }).collect())
    }

    /// Parses a number or a name. Sunday may be written as 7, and its name means 7 at the end of a
    /// range.
    fn value(&self, text: &str, part: &str) -> Result<i16, CronError> {
        let is_weekday = self.name == WEEKDAY.name;
        let matches_name = |name: &&str| text == *name || Some(text) == name.get(..3);
        if let Some(at) = self.names.iter().position(matches_name) {
            let at = i16::try_from(at).unwrap_or_default();
            let ends_range = part.contains('-') && !part.starts_with(text);
            return Ok(if is_weekday && at == 0 && ends_range { 7 } else { at + self.min });
        }
        let digits = if self.min > 99 { 4..=4 } else { 1..=2 };
        let max = if is_weekday { 7 } else { self.max };
        let number = Some(text)
            .filter(|text| digits.contains(&text.len()))
            .filter(|text| text.bytes().all(|b| b.is_ascii_digit()))
            .and_then(|text| text.parse().ok());
        number.filter(|n| (self.min..=max).contains(n)).ok_or_else(|| self.syntax(part))
    }
}

fn month_day(part: &str) -> Option<Special> {
    match part {
        "l" => Some(Special::Last),
        "lw" => Some(Special::LastWorkday),
        _ => {
            let day = DAY.value(part.strip_suffix('w')?, part).ok()?;
            i8::try_from(day).ok().map(Special::NearestWorkday)
        }
    }
}

fn week_day(part: &str) -> Option<Special> {
    let weekday = |text: &str| {
        let day = WEEKDAY.value(text, text).ok()?;
        Weekday::from_sunday_zero_offset(i8::try_from(day % 7).ok()?).ok()
    };
    if let Some((day, nth)) = part.split_once('#') {
        let nth = nth.parse().ok().filter(|nth| (1..=5).contains(nth))?;
        return weekday(day).map(|day| Special::Nth(day, nth));
    }
    weekday(part.strip_suffix('l')?).map(Special::LastOf)
}

impl PeriodicConfig {
    /// Returns the cron expressions. An empty entry of `specs` is returned (and is invalid), while
    /// an empty legacy `spec` is skipped.
    pub fn crons(&self) -> impl Iterator<Item = &str> {
        let one = Some(&self.spec).filter(|spec| !spec.is_empty());
        self.specs.iter().chain(one).map(String::as_str)
    }

    /// Returns the first launch after `after`, or `None` if there is none or the configuration is
    /// invalid.
    pub fn next_launch(&self, after: Timestamp) -> Option<Timestamp> {
        let zone = TimeZone::get(&self.time_zone).ok()?;
        let next = |spec| Cron::parse(spec).ok()?.next(after, &zone);
        self.crons().filter_map(next).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn next(spec: &str, zone: &str, after: &str) -> String {
        let after = Timestamp::parse_rfc3339(after).unwrap();
        let zone = TimeZone::get(zone).unwrap();
        let found = Cron::parse(spec).unwrap().next(after, &zone);
        found.map(Timestamp::rfc3339).unwrap_or_default()
    }

    #[test]
    fn dst_gap_launches_once_and_dst_overlap_twice() {
        let at = |after| next("30 2 * * *", "Europe/Berlin", after);
        assert_eq!(at("2026-03-28T23:30:00Z"), "2026-03-29T01:00:00Z");
        assert_eq!(at("2026-03-29T00:59:59Z"), "2026-03-29T01:00:00Z");
        assert_eq!(at("2026-03-29T01:00:00Z"), "2026-03-30T00:30:00Z");
        let hourly = next("30 * * * *", "Europe/Berlin", "2026-03-29T00:30:00Z");
        assert_eq!(hourly, "2026-03-29T01:30:00Z");
        assert_eq!(at("2026-10-24T23:30:00Z"), "2026-10-25T00:30:00Z");
        assert_eq!(at("2026-10-25T00:30:00Z"), "2026-10-25T01:30:00Z");
        assert_eq!(at("2026-10-25T01:30:00Z"), "2026-10-26T01:30:00Z");
    }

    #[test]
    fn sunday_can_start_or_end_a_range() {
        let saturday = "2026-01-17T12:00:00Z";
        for spec in ["0 0 * * 1-7", "0 0 * * fri-sun", "0 0 * * sun-mon", "0 0 * * 07"] {
            assert_eq!(next(spec, "UTC", saturday), "2026-01-18T00:00:00Z", "{spec}");
        }
        assert_eq!(next("0 0 * * 01", "UTC", saturday), "2026-01-19T00:00:00Z");
        let backwards = Cron::parse("0 22-2 * * *").unwrap_err().to_string();
        assert_eq!(backwards, "reversed range '22-2' in hour field: split it into two ranges");
    }

    #[test]
    fn exhausted_spec_does_not_stop_the_others() {
        let config = PeriodicConfig {
            specs: vec!["0 0 30 2 *".to_owned(), "0 0 * * *".to_owned()],
            time_zone: "UTC".to_owned(),
            ..PeriodicConfig::default()
        };
        let after = Timestamp::parse_rfc3339("2026-01-15T10:17:33Z").unwrap();
        assert_eq!(config.next_launch(after), Timestamp::parse_rfc3339("2026-01-16T00:00:00Z"));
    }
}

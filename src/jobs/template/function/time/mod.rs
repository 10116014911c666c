//! Go's `time.Time` and its layouts, which are written as the reference time 2006-01-02 15:04:05.
//! Pure: no I/O, clock or randomness.

mod layout;
mod read;

use jiff::Span;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use layout::{DAYS, Field, MONTHS, next_token};
use stead_model::time::Timestamp;

use super::{Function, Outcome, checked_text, variadic};
use crate::go::Type::Text;
use crate::go::{Object, Value};

pub(super) const FUNCTIONS: &[Function] = &[variadic(&["timestamp"], &[], Text, |call| {
    let now = GoTime::from_timestamp(call.functions.now());
    match call.values {
        [] => checked_text(now.format("2006-01-02T15:04:05Z07:00")),
        [_] if call.text(0)? == "unix" => checked_text(now.unix().to_string()),
        [_] => checked_text(now.format(call.text(0)?)),
        _ => Err("expected at most one argument".to_owned()),
    }
})];

/// A civil time with a UTC offset.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct GoTime {
    civil: DateTime,
    offset: Offset,
}

impl GoTime {
    /// Converts a timestamp to UTC. "Never" becomes Go's zero time, January 1 of year 1.
    pub(super) fn from_timestamp(time: Timestamp) -> Self {
        let zero = DateTime::constant(1, 1, 1, 0, 0, 0, 0);
        let known = jiff::Timestamp::from_nanosecond(i128::from(time.0)).ok();
        let civil = known.filter(|_| !time.is_never()).map(|at| Offset::UTC.to_datetime(at));
        Self { civil: civil.unwrap_or(zero), offset: Offset::UTC }
    }

    /// Returns Unix seconds.
    pub(super) fn unix(&self) -> i64 {
        self.offset.to_timestamp(self.civil).map_or(0, jiff::Timestamp::as_second)
    }

    /// Returns the nanoseconds from this time to `other`, saturating on overflow.
    pub(super) fn until(&self, other: &Self) -> i64 {
        let nanos = |moment: &Self| {
            moment.offset.to_timestamp(moment.civil).map_or(0, jiff::Timestamp::as_nanosecond)
        };
        let between = nanos(other) - nanos(self);
        i64::try_from(between).unwrap_or(if between < 0 { i64::MIN } else { i64::MAX })
    }

    /// Adds `nanos` nanoseconds.
    pub(super) fn plus(&self, nanos: i64) -> Result<Self, String> {
        let civil = self.civil.checked_add(Span::new().nanoseconds(nanos));
        let civil = civil.map_err(|_| "time is out of range".to_owned())?;
        Ok(Self { civil, ..*self })
    }

    /// Formats the time with a Go layout.
    pub(super) fn format(&self, layout: &str) -> String {
        let mut out = String::new();
        let mut rest = layout;
        while let Some(first) = rest.chars().next() {
            let length = if let Some((field, length)) = next_token(rest) {
                out.push_str(&self.field(field));
                length
            } else {
                out.push(first);
                first.len_utf8()
            };
            rest = &rest[length..];
        }
        out
    }

    fn field(&self, field: Field) -> String {
        let civil = &self.civil;
        let name = |names: &[&str], at: i8| {
            usize::try_from(at).ok().and_then(|at| names.get(at)).copied().unwrap_or("").to_owned()
        };
        let short = |name: String| name.get(..3).unwrap_or("").to_owned();
        let month = || name(&MONTHS, civil.month() - 1);
        let day = || name(&DAYS, civil.weekday().to_sunday_zero_offset());
        match field {
            Field::Year => format!("{:04}", civil.year()),
            Field::ShortYear => format!("{:02}", civil.year().rem_euclid(100)),
            Field::Month(width) => width.write(civil.month()),
            Field::MonthName => month(),
            Field::ShortMonthName => short(month()),
            Field::Day(width) => width.write(civil.day()),
            Field::YearDay(width) => width.write(civil.day_of_year()),
            Field::DayName => day(),
            Field::ShortDayName => short(day()),
            Field::Hour => format!("{:02}", civil.hour()),
            Field::Hour12(width) => width.write((civil.hour() + 11) % 12 + 1),
            Field::Minute(width) => width.write(civil.minute()),
            Field::Second(width) => width.write(civil.second()),
            Field::Meridiem(am, pm) => if civil.hour() < 12 { am } else { pm }.to_owned(),
            Field::Zone if self.offset == Offset::UTC => "UTC".to_owned(),
            Field::Zone => self.zone((self.offset.seconds() % 3600 != 0).then_some("")),
            Field::Offset { zulu: true, .. } if self.offset == Offset::UTC => "Z".to_owned(),
            Field::Offset { minutes, .. } => self.zone(minutes),
            Field::Fraction(point, count, drops) => {
                let digits = format!("{:09}", civil.subsec_nanosecond());
                let digits = format!("{digits}{}", "0".repeat(count.saturating_sub(9)));
                let digits = digits[..count].to_owned();
                let digits = if drops { digits.trim_end_matches('0') } else { &digits };
                if digits.is_empty() { String::new() } else { format!("{point}{digits}") }
            }
        }
    }

    /// Formats the UTC offset. If `minutes` is set, it is the separator before the minutes.
    fn zone(&self, minutes: Option<&str>) -> String {
        let seconds = self.offset.seconds();
        let sign = if seconds < 0 { '-' } else { '+' };
        let (hours, rest) = (seconds.abs() / 3600, seconds.abs() / 60 % 60);
        let minutes = minutes.map(|between| format!("{between}{rest:02}")).unwrap_or_default();
        format!("{sign}{hours:02}{minutes}")
    }
}

impl Object for GoTime {
    fn type_name(&self) -> &'static str {
        "time.Time"
    }

    fn member(&self, name: &str, arguments: &[Value]) -> Option<Outcome> {
        let civil = &self.civil;
        let number = match name {
            "Year" => i64::from(civil.year()),
            "Day" => i64::from(civil.day()),
            "YearDay" => i64::from(civil.day_of_year()),
            "Hour" => i64::from(civil.hour()),
            "Minute" => i64::from(civil.minute()),
            "Second" => i64::from(civil.second()),
            "Nanosecond" => i64::from(civil.subsec_nanosecond()),
            "Unix" => return Some(Ok(Value::Int64(self.unix()))),
            "Month" => return Some(checked_text(self.format("January"))),
            "Weekday" => return Some(checked_text(self.format("Monday"))),
            "String" => return Some(checked_text(self.text().unwrap_or_default())),
            "Time" => return Some(Ok(Value::object(*self))),
            "UTC" => {
                let at = self.offset.to_timestamp(self.civil).map(|at| Offset::UTC.to_datetime(at));
                let civil = at.map_err(|_| "time is out of range".to_owned());
                return Some(civil.map(|civil| Value::object(Self { civil, offset: Offset::UTC })));
            }
            "Format" => {
                return Some(match arguments {
                    [Value::Text(layout)] => {
                        checked_text(self.format(&String::from_utf8_lossy(layout)))
                    }
                    _ => Err("Format expects one layout string".to_owned()),
                });
            }
            _ => return None,
        };
        Some(Ok(Value::Int(number)))
    }

    fn text(&self) -> Option<String> {
        Some(self.format("2006-01-02 15:04:05.999999999 -0700 MST"))
    }

    fn json(&self) -> Option<Value> {
        Some(Value::text(self.format("2006-01-02T15:04:05.999999999Z07:00")))
    }
}

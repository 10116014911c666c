//! Parses times with Go layouts. Pure: no I/O, clock or randomness.

use jiff::civil::DateTime;
use jiff::tz::Offset;

use super::GoTime;
use super::layout::{DAYS, Field, MONTHS, Width, next_token};

impl GoTime {
    /// Parses `text` according to `layout`.
    pub(in crate::function) fn parse(layout: &str, text: &str) -> Option<Self> {
        let mut read = TimeParser { rest: text, ..TimeParser::default() };
        let mut layout = layout;
        while let Some(first) = layout.chars().next() {
            let length = if let Some((field, length)) = next_token(layout) {
                read.field(field)?;
                length
            } else {
                read.rest = read.rest.strip_prefix(first)?;
                first.len_utf8()
            };
            layout = &layout[length..];
        }
        read.finish()
    }
}

/// Parser state: the remaining input and the fields parsed so far.
#[derive(Default)]
struct TimeParser<'a> {
    rest: &'a str,
    year: Option<i16>,
    month: Option<i8>,
    day: Option<i8>,
    hour: i8,
    minute: i8,
    second: i8,
    nanos: i32,
    afternoon: Option<bool>,
    offset: i32,
}

impl TimeParser<'_> {
    fn number<T: std::str::FromStr>(&mut self, min_digits: usize, max_digits: usize) -> Option<T> {
        let length = self.rest.bytes().take(max_digits).take_while(u8::is_ascii_digit).count();
        let (digits, rest) = self.rest.split_at(length);
        self.rest = rest;
        (length >= min_digits).then(|| digits.parse().ok()).flatten()
    }

    fn sized<T: std::str::FromStr>(&mut self, width: Width) -> Option<T> {
        match width {
            Width::Zeros(width) => self.number(width, width),
            Width::None => self.number(1, 2),
            Width::Spaces(width) => {
                self.rest = self.rest.trim_start_matches(' ');
                self.number(1, width)
            }
        }
    }

    /// Consumes one of `names`, truncated to `length`, and returns its one-based index.
    fn name(&mut self, names: &[&str], length: usize) -> Option<i8> {
        let cut = |name: &str| name.len().min(length);
        let at = names.iter().position(|name| {
            self.rest
                .get(..cut(name))
                .is_some_and(|text| text.eq_ignore_ascii_case(&name[..cut(name)]))
        })?;
        self.rest = &self.rest[cut(names[at])..];
        i8::try_from(at + 1).ok()
    }

    fn field(&mut self, field: Field) -> Option<()> {
        match field {
            Field::Year => self.year = Some(self.number(4, 4)?),
            Field::ShortYear => {
                let year: i16 = self.number(2, 2)?;
                self.year = Some(year + if year >= 69 { 1900 } else { 2000 });
            }
            Field::Month(width) => self.month = Some(self.sized(width)?),
            Field::MonthName => self.month = Some(self.name(&MONTHS, usize::MAX)?),
            Field::ShortMonthName => self.month = Some(self.name(&MONTHS, 3)?),
            Field::Day(width) => self.day = Some(self.sized(width)?),
            Field::YearDay(width) => drop(self.sized::<u16>(width)?),
            Field::DayName => drop(self.name(&DAYS, usize::MAX)?),
            Field::ShortDayName => drop(self.name(&DAYS, 3)?),
            Field::Hour => self.hour = self.number(2, 2)?,
            Field::Hour12(width) => self.hour = self.sized(width)?,
            Field::Minute(width) => self.minute = self.sized(width)?,
            Field::Second(width) => {
                self.second = self.sized(width)?;
                // As in Go, a fraction may follow the seconds even if the layout has none.
                if self.rest.starts_with('.') {
                    self.fraction()?;
                }
            }
            Field::Meridiem(am, pm) => self.afternoon = Some(self.name(&[am, pm], 2)? == 2),
            Field::Fraction(..) if self.rest.starts_with(['.', ',']) => self.fraction()?,
            Field::Fraction(..) => {}
            Field::Zone => {
                self.rest = ["UTC", "GMT"].iter().find_map(|zone| self.rest.strip_prefix(zone))?;
            }
            Field::Offset { zulu: true, .. } if self.rest.starts_with('Z') => {
                self.rest = &self.rest[1..];
            }
            Field::Offset { minutes, .. } => {
                let sign = if self.rest.starts_with('-') { -1 } else { 1 };
                self.rest = self.rest.strip_prefix(['+', '-'])?;
                let hours: i32 = self.number(2, 2)?;
                self.rest = self.rest.strip_prefix(minutes.unwrap_or(""))?;
                let minutes: i32 = if minutes.is_some() { self.number(2, 2)? } else { 0 };
                self.offset = sign * (hours * 3600 + minutes * 60);
            }
        }
        Some(())
    }

    fn fraction(&mut self) -> Option<()> {
        self.rest = &self.rest[1..];
        let length = self.rest.bytes().take_while(u8::is_ascii_digit).count();
        let (digits, rest) = self.rest.split_at(length);
        self.rest = rest;
        self.nanos = format!("{digits:0<9}").get(..9)?.parse().ok()?;
        (length > 0).then_some(())
    }

    fn finish(self) -> Option<GoTime> {
        let hour = match self.afternoon {
            Some(true) if self.hour < 12 => self.hour + 12,
            Some(false) if self.hour == 12 => 0,
            _ => self.hour,
        };
        let (year, month, day) =
            (self.year.unwrap_or(0), self.month.unwrap_or(1), self.day.unwrap_or(1));
        let clock =
            DateTime::new(year, month, day, hour, self.minute, self.second, self.nanos).ok()?;
        let offset = Offset::from_seconds(self.offset).ok()?;
        self.rest.is_empty().then_some(GoTime { civil: clock, offset })
    }
}

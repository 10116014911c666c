//! Functions on RFC 3339 timestamps. Pure: no I/O, clock or randomness.

use jiff::SignedDuration;
use jiff::civil::DateTime;
use stead_model::duration;

use super::{Call, CallError, Function, Outcome, fixed, string_result, text};

pub(super) const FUNCTIONS: &[Function] = &[
    fixed("formatdate", &[text("format"), text("time")], format_date),
    fixed("timeadd", &[text("timestamp"), text("duration")], time_add),
];

/// Local date and time with its UTC offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct OffsetDateTime {
    local: DateTime,
    /// Minutes east of UTC.
    offset: i64,
}

impl OffsetDateTime {
    fn parse(text: &str) -> Result<Self, String> {
        let invalid = |reason: &str| Err(format!("not a valid RFC3339 timestamp: {reason}"));
        let digits = |from: usize, to: usize, field_name: &str| -> Result<i16, String> {
            let part = text.get(from..to.min(text.len())).unwrap_or(text);
            if part.len() == to - from && part.bytes().all(|b| b.is_ascii_digit()) {
                return Ok(part.parse().unwrap_or(0));
            }
            let part = text.get(from..).unwrap_or("");
            let part = part.split(['-', 'T', ':', '.', 'Z', '+']).next().unwrap_or(part);
            Err(format!("not a valid RFC3339 timestamp: cannot use {part:?} as {field_name}"))
        };
        let sign = |at: usize, sign: u8| text.as_bytes().get(at) == Some(&sign);
        let year = digits(0, 4, "year")?;
        if !sign(4, b'-') {
            return invalid("missing required separator '-' after year");
        }
        let month = digits(5, 7, "month")?;
        if !sign(7, b'-') {
            return invalid("missing required separator '-' after month");
        }
        let day = digits(8, 10, "day of month")?;
        if !sign(10, b'T') {
            return invalid("missing required time introducer 'T'");
        }
        let hour = digits(11, 13, "hour")?;
        let minute = if sign(13, b':') {
            digits(14, 16, "minute")?
        } else {
            return invalid("missing minutes");
        };
        let second = if sign(16, b':') {
            digits(17, 19, "second")?
        } else {
            return invalid("missing seconds");
        };
        let rest = text.get(19..).unwrap_or("");
        let fraction = rest
            .strip_prefix('.')
            .map_or(0, |rest| rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len()));
        let (nanos, rest) = if rest.starts_with('.') && fraction > 0 {
            let nanos = format!("{:0<9}", &rest[1..=fraction]);
            (nanos.get(..9).and_then(|n| n.parse().ok()).unwrap_or(0), &rest[fraction + 1..])
        } else {
            (0, rest)
        };
        let Some(offset) = offset(rest) else {
            return invalid("missing or invalid UTC offset at the end");
        };
        // All fields except the year have two digits.
        let [month, day, hour, minute, second] =
            [month, day, hour, minute, second].map(|part| i8::try_from(part).unwrap_or(i8::MAX));
        match DateTime::new(year, month, day, hour, minute, second, nanos) {
            Ok(local) => Ok(Self { local, offset }),
            Err(_) => invalid("a field is out of range"),
        }
    }

    /// Formats the offset, as in `+02:00`, with `colon` between hours and minutes.
    fn zone(&self, colon: &str) -> String {
        let (hours, minutes) = (self.offset.abs() / 60, self.offset.abs() % 60);
        let sign = if self.offset < 0 { '-' } else { '+' };
        format!("{sign}{hours:02}{colon}{minutes:02}")
    }
}

/// Parses `Z` or `+02:00` into minutes.
fn offset(text: &str) -> Option<i64> {
    if text == "Z" {
        return Some(0);
    }
    let sign = match text.as_bytes().first() {
        Some(b'+') => 1,
        Some(b'-') => -1,
        _ => return None,
    };
    let (hours, minutes) = text.get(1..)?.split_once(':')?;
    if hours.len() != 2 || minutes.len() != 2 {
        return None;
    }
    let (hours, minutes): (u8, u8) = (hours.parse().ok()?, minutes.parse().ok()?);
    (hours < 24 && minutes < 60).then_some(sign * (i64::from(hours) * 60 + i64::from(minutes)))
}

fn time_add(call: &Call<'_>) -> Outcome {
    let time = OffsetDateTime::parse(call.text(0)).map_err(CallError::Other)?;
    let added =
        duration::parse(call.text(1)).map_err(|reason| CallError::Other(reason.to_string()))?;
    let local = time.local.checked_add(SignedDuration::from_nanos(added.0));
    let local = local.map_err(|_| CallError::Other("the year is out of range".to_owned()))?;
    let zone = if time.offset == 0 { "Z".to_owned() } else { time.zone(":") };
    string_result(format!("{}{zone}", local.strftime("%Y-%m-%dT%H:%M:%S")))
}

fn format_date(call: &Call<'_>) -> Outcome {
    let pattern = call.text(0);
    let time =
        OffsetDateTime::parse(call.text(1)).map_err(|reason| CallError::Argument(1, reason))?;
    let mut out = String::new();
    let mut rest = pattern;
    while let Some(first) = rest.chars().next() {
        if first == '\'' {
            let (literal, after) = quoted(rest)
                .ok_or_else(|| CallError::Argument(0, "unterminated literal '".to_owned()))?;
            out.push_str(&literal);
            rest = after;
            continue;
        }
        let length = rest.find(|c| c != first).unwrap_or(rest.len());
        let (verb, after) = rest.split_at(length);
        if first.is_ascii_alphabetic() {
            let piece = field(&time, verb).map_err(|reason| {
                CallError::Argument(0, format!("invalid date format verb {verb:?}{reason}"))
            })?;
            out.push_str(&piece);
        } else {
            out.push_str(verb);
        }
        rest = after;
        super::check_length(out.len())?;
    }
    string_result(out)
}

/// Parses a single-quoted literal, in which a doubled quote is an escape. Also returns the
/// remaining input.
fn quoted(text: &str) -> Option<(String, &str)> {
    let mut out = String::new();
    let mut rest = text.strip_prefix('\'')?;
    loop {
        let end = rest.find('\'')?;
        out.push_str(&rest[..end]);
        rest = &rest[end + 1..];
        match rest.strip_prefix('\'') {
            Some(after) => {
                out.push('\'');
                rest = after;
            }
            None => return Some((out, rest)),
        }
    }
}

/// Formats one verb of the pattern. The error is a suffix for the message.
fn field(time: &OffsetDateTime, verb: &str) -> Result<String, &'static str> {
    let pattern = match verb {
        "YY" => "%y",
        "YYYY" => "%Y",
        "M" => "%-m",
        "MM" => "%m",
        "MMM" => "%b",
        "MMMM" => "%B",
        "D" => "%-d",
        "DD" => "%d",
        "EEE" => "%a",
        "EEEE" => "%A",
        "h" => "%-H",
        "hh" => "%H",
        "H" => "%-I",
        "HH" => "%I",
        "AA" => "%p",
        "aa" => "%P",
        "m" => "%-M",
        "mm" => "%M",
        "s" => "%-S",
        "ss" => "%S",
        "Z" if time.offset == 0 => "Z",
        "ZZZ" if time.offset == 0 => "UTC",
        "Z" | "ZZZZZ" => return Ok(time.zone(":")),
        "ZZZ" | "ZZZZ" => return Ok(time.zone("")),
        _ if verb.starts_with('Y') => return Err(": year must either be \"YY\" or \"YYYY\""),
        _ if verb.starts_with('M') => {
            return Err(": month must be \"M\", \"MM\", \"MMM\", or \"MMMM\"");
        }
        _ if verb.starts_with('D') => return Err(": day of month must either be \"D\" or \"DD\""),
        _ if verb.starts_with('E') => {
            return Err(": day of week must either be \"EEE\" or \"EEEE\"");
        }
        _ if verb.starts_with(['h', 'H']) => {
            return Err(": hour must be \"h\", \"hh\", \"H\" or \"HH\"");
        }
        _ if verb.starts_with(['A', 'a']) => {
            return Err(": must be exactly two letters, both either upper or lower case");
        }
        _ if verb.starts_with('m') => return Err(": minute must either be \"m\" or \"mm\""),
        _ if verb.starts_with('s') => return Err(": second must either be \"s\" or \"ss\""),
        _ if verb.starts_with('Z') => return Err(": timezone must be Z, ZZZ, ZZZZ or ZZZZZ"),
        _ => return Err(""),
    };
    Ok(time.local.strftime(pattern).to_string())
}

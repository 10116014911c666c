//! Numbers, booleans, sizes and durations as Compose reads them.

use std::time::Duration;

/// The value of an unquoted scalar that is not a string.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Plain {
    Bool(bool),
    Int(i128),
    Float(f64),
}

/// Returns the boolean or number that unquoted `text` stands for. `017` is octal.
pub(super) fn resolve(text: &str) -> Option<Plain> {
    match text {
        "true" | "True" | "TRUE" => return Some(Plain::Bool(true)),
        "false" | "False" | "FALSE" => return Some(Plain::Bool(false)),
        _ if text.starts_with(|c: char| c.is_ascii_digit() || "+-.".contains(c)) => {}
        _ => return None,
    }
    let text = text.replace('_', "").to_ascii_lowercase();
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(&text);
    let (radix, digits) = match unsigned.split_at_checked(2) {
        Some(("0x", digits)) => (16, digits),
        Some(("0o", digits)) => (8, digits),
        Some(("0b", digits)) => (2, digits),
        _ if unsigned.starts_with('0') => (8, unsigned),
        _ => (10, unsigned),
    };
    match u64::from_str_radix(digits, radix).map(i128::from) {
        Ok(value) if !digits.starts_with('+') && text != "-0" => {
            Some(Plain::Int(if text.starts_with('-') { -value } else { value }))
        }
        _ => text.parse().ok().filter(|value: &f64| value.is_finite()).map(Plain::Float),
    }
}

impl Plain {
    /// Returns the string that a container gets for this value.
    pub(super) fn format(self) -> String {
        match self {
            Self::Bool(value) => value.to_string(),
            Self::Int(value) => value.to_string(),
            Self::Float(value) => {
                let scientific = format!("{value:e}");
                let (digits, exponent) = scientific.split_once('e').unwrap_or_default();
                match exponent.parse::<i32>().unwrap_or(0) {
                    -4..6 => value.to_string(),
                    exponent => format!("{digits}e{exponent:+03}"),
                }
            }
        }
    }
}

pub(super) fn boolean(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "y" | "yes" | "on" => Some(true),
        "false" | "n" | "no" | "off" => Some(false),
        _ => None,
    }
}

/// Parses a size such as `512m` or `1.5GiB`. All units are powers of 1024, and -1 is unlimited.
pub(super) fn bytes(text: &str) -> Option<i64> {
    if text == "-1" {
        return Some(-1);
    }
    let text = text.to_ascii_lowercase();
    let number = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let power = match &text.as_bytes()[number.len()..] {
        [] | [b'b'] => 0,
        [unit] | [unit, b'b'] | [unit, b'i', b'b'] => b"kmgtp".iter().position(|u| u == unit)? + 1,
        _ => return None,
    };
    let value: f64 = number.trim_end().parse().ok().filter(|value| *value >= 0.0)?;
    let scaled = (0..power).fold(value, |value, _| value * 1024.0);
    format!("{:.0}", scaled.trunc()).parse().ok()
}

/// Parses a duration in Go's syntax, which Compose extends with weeks and days.
pub(crate) fn duration(text: &str) -> Option<Duration> {
    let (mut total, mut rest) = (Duration::ZERO, text);
    for (unit, seconds) in [('w', 604_800.0), ('d', 86_400.0)] {
        if let Some((count, after)) = rest.split_once(unit) {
            total = total.checked_add(
                Duration::try_from_secs_f64(count.parse::<f64>().ok()? * seconds).ok()?,
            )?;
            rest = after;
        }
    }
    if !rest.is_empty() || text.is_empty() {
        let nanos = stead_model::duration::parse(rest).ok()?;
        total = total.checked_add(Duration::from_nanos(nanos.0.try_into().ok()?))?;
    }
    i64::try_from(total.as_nanos()).is_ok().then_some(total)
}

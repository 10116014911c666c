//! Go-compatible parsing of numbers and booleans, and string quoting (`strconv`).
//! Pure: no I/O, clock or randomness.

use std::fmt::Write as _;

/// An invalid number or boolean. Displays Go's error text, which clients match.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("strconv.{function}: parsing {}: {reason}", quote(.text))]
pub struct ParseError {
    function: &'static str,
    text: String,
    reason: &'static str,
}

impl ParseError {
    fn syntax(function: &'static str, text: &str) -> Self {
        Self { function, text: text.to_owned(), reason: "invalid syntax" }
    }

    fn range(function: &'static str, text: &str) -> Self {
        Self { function, text: text.to_owned(), reason: "value out of range" }
    }
}

/// Parses `1`, `t`, `T`, `TRUE`, `true`, `True` and their false counterparts.
pub fn parse_bool(text: &str) -> Result<bool, ParseError> {
    match text {
        "1" | "t" | "T" | "TRUE" | "true" | "True" => Ok(true),
        "0" | "f" | "F" | "FALSE" | "false" | "False" => Ok(false),
        _ => Err(ParseError::syntax("ParseBool", text)),
    }
}

/// Parses a signed decimal integer.
pub fn parse_int(text: &str) -> Result<i64, ParseError> {
    parse_signed("ParseInt", text)
}

fn parse_signed(function: &'static str, text: &str) -> Result<i64, ParseError> {
    let digits = text.strip_prefix(['-', '+']).unwrap_or(text);
    if digits.is_empty() || !digits.bytes().all(|b| b.is_ascii_digit()) {
        return Err(ParseError::syntax(function, text));
    }
    text.parse().map_err(|_| ParseError::range(function, text))
}

/// Parses an unsigned decimal integer.
pub fn parse_uint(text: &str) -> Result<u64, ParseError> {
    if text.is_empty() || !text.bytes().all(|b| b.is_ascii_digit()) {
        return Err(ParseError::syntax("ParseUint", text));
    }
    text.parse().map_err(|_| ParseError::range("ParseUint", text))
}

/// Parses a file mode: octal, at most 12 bits.
pub fn parse_mode(text: &str) -> Result<u16, ParseError> {
    if text.is_empty() || !text.bytes().all(|b| (b'0'..=b'7').contains(&b)) {
        return Err(ParseError::syntax("ParseUint", text));
    }
    u16::from_str_radix(text, 8)
        .ok()
        .filter(|mode| *mode < 1 << 12)
        .ok_or_else(|| ParseError::range("ParseUint", text))
}

/// Quotes a string like Go's `strconv.Quote`, escaping control characters.
pub fn quote(text: &str) -> String {
    let mut quoted = String::with_capacity(text.len() + 2);
    quoted.push('"');
    for c in text.chars() {
        match c {
            '"' | '\\' => {
                quoted.push('\\');
                quoted.push(c);
            }
            '\n' => quoted.push_str("\\n"),
            '\r' => quoted.push_str("\\r"),
            '\t' => quoted.push_str("\\t"),
            // Writing to a `String` cannot fail.
            c if c.is_control() && c.is_ascii() => {
                write!(quoted, "\\x{:02x}", u32::from(c)).unwrap_or_default();
            }
            c if c.is_control() => write!(quoted, "\\u{:04x}", u32::from(c)).unwrap_or_default(),
            c => quoted.push(c),
        }
    }
    quoted.push('"');
    quoted
}

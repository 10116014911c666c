//! Parses number, character and string literals. Pure: no I/O, clock or randomness.

use super::super::number::{parse_float, parse_int, parse_uint};
use super::super::value::Value;

/// A number literal. Like a Go constant it may fit several types: `2.0` can be used as an `int`.
#[derive(Debug, Clone, PartialEq)]
pub(in crate::go) struct Number {
    /// The value as an `int`, if it is representable.
    pub int: Option<i64>,
    /// The value as a `float64`, if it is representable.
    pub float: Option<f64>,
    complex: Option<(f64, f64)>,
    is_float: bool,
}

impl Number {
    /// Parses a number literal.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let syntax_error = || format!("illegal number syntax: {text:?}");
        if let Some(number) = text.strip_suffix('i') {
            let sign = number.char_indices().skip(1).filter(|(at, c)| {
                matches!(c, '+' | '-') && !number[..*at].ends_with(['e', 'E', 'p', 'P'])
            });
            let (real, imaginary) =
                sign.last().map_or(("0", number), |(at, _)| number.split_at(at));
            let complex = parse_float(real).zip(parse_float(imaginary));
            let complex = Some(complex.ok_or_else(syntax_error)?);
            return Ok(Self { int: None, float: None, complex, is_float: false });
        }
        let is_float = {
            let lower = text.to_ascii_lowercase();
            let exponent = if lower.contains("0x") { 'p' } else { 'e' };
            lower.contains(['.', exponent])
        };
        let int = parse_int(text, 0);
        let unsigned = parse_uint(text, 0);
        #[expect(clippy::cast_precision_loss, reason = "matches Go's conversion")]
        let exact = int.map(|int| int as f64).or_else(|| unsigned.map(|unsigned| unsigned as f64));
        let float = match exact.or_else(|| parse_float(text)) {
            None => return Err(syntax_error()),
            Some(_) if exact.is_none() && !is_float => {
                return Err(format!("integer overflow: {text:?}"));
            }
            found => found,
        };
        let int = int.or_else(|| float.filter(|_| is_float).and_then(exact_int));
        Ok(Self { int, float, complex: None, is_float })
    }

    /// Parses a character literal.
    pub(super) fn character(text: &str) -> Result<Self, String> {
        let inside = text.get(1..text.len() - 1).unwrap_or("");
        let (_, code, rest) = unescape(inside, '\'').ok_or("invalid syntax")?;
        if !rest.is_empty() {
            return Err(format!("malformed character constant: {text}"));
        }
        let (int, float) = (Some(i64::from(code)), Some(f64::from(code)));
        Ok(Self { int, float, complex: None, is_float: false })
    }

    /// Returns the value in an untyped context, or `None` if it overflows an `int`.
    pub(in crate::go) fn value(&self) -> Option<Value> {
        match (self.complex, self.float) {
            (Some((real, imaginary)), _) => Some(Value::Complex(real, imaginary)),
            (None, Some(float)) if self.is_float => Some(Value::Float(float)),
            _ => self.int.map(Value::Int),
        }
    }
}

/// Converts a float without a fractional part to an `int`.
#[expect(clippy::cast_possible_truncation, reason = "checked to be integral and in range")]
fn exact_int(float: f64) -> Option<i64> {
    (float.fract() == 0.0 && float.abs() < 9.2e18).then_some(float as i64)
}

/// Unquotes a string literal.
pub(super) fn unquote(text: &str) -> Result<Vec<u8>, &'static str> {
    let inside = text.get(1..text.len() - 1).unwrap_or("");
    if text.starts_with('`') {
        return Ok(inside.replace('\r', "").into_bytes());
    }
    let mut bytes = Vec::with_capacity(inside.len());
    let mut rest = inside;
    while !rest.is_empty() {
        let (is_byte, code, after) = unescape(rest, '"').ok_or("invalid syntax")?;
        match char::from_u32(code).filter(|_| !is_byte) {
            Some(c) => bytes.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
            None => bytes.push(u8::try_from(code).unwrap_or(b'?')),
        }
        rest = after;
    }
    Ok(bytes)
}

/// Decodes the first character. Returns whether it was a byte escape, its code and the remaining
/// input.
fn unescape(text: &str, quote: char) -> Option<(bool, u32, &str)> {
    let mut chars = text.chars();
    let first = chars.next()?;
    if first != '\\' {
        return (first != quote).then(|| (false, u32::from(first), chars.as_str()));
    }
    let second = chars.next()?;
    let simple = match second {
        'a' => 7,
        'b' => 8,
        'f' => 12,
        'n' => 10,
        'r' => 13,
        't' => 9,
        'v' => 11,
        '\\' => 92,
        _ if second == quote => u32::from(quote),
        _ => return unescape_code(second, &text[1..]),
    };
    Some((false, simple, chars.as_str()))
}

/// Decodes a numeric escape: `x41`, `101`, `u00e9` or `U0001F600`.
fn unescape_code(letter: char, text: &str) -> Option<(bool, u32, &str)> {
    let (from, length, base) = match letter {
        'x' => (1, 2, 16),
        'u' => (1, 4, 16),
        'U' => (1, 8, 16),
        '0'..='7' => (0, 3, 8),
        _ => return None,
    };
    let digits = text.get(from..from + length)?;
    let code = u32::try_from(parse_uint(digits, base)?).ok()?;
    let is_byte = matches!(letter, 'x' | '0'..='7');
    let fits = if is_byte { code < 256 } else { char::from_u32(code).is_some() };
    fits.then(|| (is_byte, code, &text[from + length..]))
}

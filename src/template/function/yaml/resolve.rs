//! Resolves the types of plain scalars. Pure: no I/O, clock or randomness.

use crate::go::{Value, parse_float, parse_int, parse_uint};

/// Returns the value of a plain scalar.
pub(super) fn resolve(text: &str) -> Value {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => Value::Nil,
        "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" | "true" | "True" | "TRUE" => {
            Value::Bool(true)
        }
        "n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF" | "false" | "False" | "FALSE" => {
            Value::Bool(false)
        }
        ".inf" | ".Inf" | ".INF" | "+.inf" | "+.Inf" | "+.INF" => Value::Float(f64::INFINITY),
        "-.inf" | "-.Inf" | "-.INF" => Value::Float(f64::NEG_INFINITY),
        ".nan" | ".NaN" | ".NAN" => Value::Float(f64::NAN),
        _ => number(text).unwrap_or_else(|| Value::text(text)),
    }
}

fn number(text: &str) -> Option<Value> {
    if !text.starts_with(|c: char| c.is_ascii_digit() || matches!(c, '-' | '+' | '.')) {
        return None;
    }
    let plain = text.replace('_', "");
    let whole = parse_int(&plain, 0).map(Value::Int);
    whole.or_else(|| parse_uint(&plain, 0).map(Value::Uint64)).or_else(|| {
        let is_decimal = |c: char| c.is_ascii_digit() || matches!(c, '.' | 'e' | 'E' | '+' | '-');
        let is_number =
            plain.chars().all(is_decimal) && plain.contains(|c: char| c.is_ascii_digit());
        parse_float(&plain).filter(|_| is_number).map(Value::Float)
    })
}

/// Whether `text` would be read as another type if it were not quoted.
pub(super) fn is_ambiguous(text: &str) -> bool {
    let is_date = text.len() >= 8
        && text.starts_with(|c: char| c.is_ascii_digit())
        && text
            .split('-')
            .take(3)
            .filter(|part| part.bytes().take(2).all(|b| b.is_ascii_digit()))
            .count()
            == 3;
    let is_sexagesimal = text.contains(':')
        && text
            .trim_start_matches(['+', '-'])
            .split(':')
            .all(|part| !part.is_empty() && part.bytes().all(|b| b.is_ascii_digit() || b == b'.'));
    is_date || is_sexagesimal || !matches!(resolve(text), Value::Text(_)) || text == "<<"
}

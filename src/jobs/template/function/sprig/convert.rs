//! Sprig's type conversions, splitting and sequences. Pure: no I/O, clock or randomness.

use super::super::text::pieces;
use super::super::{
    Function, MAX_ITEMS, Outcome, checked_join, checked_text, collect_bounded, fixed, variadic,
};
use super::{charged, texts};
use crate::go::Type::{Any, Int, Text};
use crate::go::{Key, List, Map, Value, parse_float, parse_int};

pub(in crate::function) const FUNCTIONS: &[Function] = &[
    fixed(&["atoi"], &[Text], |call| Ok(Value::Int(parse_int(call.text(0)?, 10).unwrap_or(0)))),
    fixed(&["int"], &[Any], |call| Ok(Value::Int(to_int(call.value(0))))),
    fixed(&["int64"], &[Any], |call| Ok(Value::Int64(to_int(call.value(0))))),
    fixed(&["float64"], &[Any], |call| Ok(Value::Float(float(call.value(0))))),
    fixed(&["toDecimal"], &[Any], |call| {
        Ok(Value::Int64(parse_int(&charged(call.value(0), call.fuel)?, 8).unwrap_or(0)))
    }),
    fixed(&["toStrings"], &[Any], |call| Ok(Value::texts(texts(call.value(0), call.fuel)?))),
    fixed(&["splitList"], &[Text, Text], |call| {
        Ok(Value::texts(pieces(call.text(1)?, call.text(0)?)?))
    }),
    fixed(&["split"], &[Text, Text], |call| numbered(pieces(call.text(1)?, call.text(0)?)?)),
    fixed(&["splitn"], &[Text, Int, Text], |call| {
        let (separator, text) = (call.text(0)?, call.text(2)?);
        match usize::try_from(call.int(1)) {
            Ok(count) if !separator.is_empty() => {
                numbered(collect_bounded(text.splitn(count, separator))?)
            }
            _ => numbered(pieces(text, separator)?),
        }
    }),
    fixed(&["until"], &[Int], |call| {
        let count = call.int(0);
        steps(0, count, if count < 0 { -1 } else { 1 }).map(Value::List)
    }),
    fixed(&["untilStep"], &[Int, Int, Int], |call| {
        steps(call.int(0), call.int(1), call.int(2)).map(Value::List)
    }),
    variadic(&["seq"], &[], Int, |call| {
        let toward = |from: i64, to: i64| if to < from { -1 } else { 1 };
        let (from, step, to) = match call.values.iter().map(to_int).collect::<Vec<_>>()[..] {
            [to] => (1, toward(1, to), to),
            [from, to] => (from, toward(from, to), to),
            [from, step, to] if toward(from, to) == step.signum() => (from, step, to),
            _ => return checked_text(""),
        };
        let numbers = steps(from, to.saturating_add(toward(from, to)), step)?;
        call.fuel.spend(2 * numbers.len())?;
        checked_join(&texts(&Value::List(numbers), call.fuel)?, b" ")
    }),
];

/// Converts any value to an integer, or to 0 if it is not numeric.
#[expect(clippy::cast_possible_truncation, reason = "matches Go's conversion")]
pub(super) fn to_int(value: &Value) -> i64 {
    match value {
        Value::Bool(value) => i64::from(*value),
        Value::Float(value) => *value as i64,
        Value::Text(text) => {
            let text = String::from_utf8_lossy(text);
            let digits = text.split('.').next().unwrap_or_default();
            parse_int(digits, 0).unwrap_or(0)
        }
        _ => value.whole().unwrap_or(0),
    }
}

/// Converts any value to a float, or to 0 if it is not numeric.
#[expect(clippy::cast_precision_loss, reason = "matches Go's conversion")]
pub(super) fn float(value: &Value) -> f64 {
    match value {
        Value::Float(value) => *value,
        Value::Text(text) => parse_float(&String::from_utf8_lossy(text)).unwrap_or(0.0),
        _ => to_int(value) as f64,
    }
}

/// Returns the half-open range from `from` to `to` with the given step.
fn steps(from: i64, to: i64, step: i64) -> Result<List, String> {
    let count = match step {
        0 => 0,
        _ => {
            (i128::from(to) - i128::from(from) + i128::from(step) - i128::from(step.signum()))
                / i128::from(step)
        }
    };
    if count > i128::from(MAX_ITEMS) {
        return Err(format!("range has more than {MAX_ITEMS} elements"));
    }
    // Intermediate overflow is harmless, because every result is in range.
    let number = |at: i64| Value::Int(from.wrapping_add(at.wrapping_mul(step)));
    let numbers = (0..i64::try_from(count).unwrap_or(0)).map(number);
    Ok(List::flat(&Int, numbers.collect()))
}

/// Builds a map of the parts with the keys `_0`, `_1` and so on.
fn numbered(parts: Vec<&str>) -> Outcome {
    let map = Map::new(&Text, &Text);
    for (at, part) in parts.into_iter().enumerate() {
        map.set(Key::text(format!("_{at}")), Value::text(part))?;
    }
    Ok(Value::Map(map))
}

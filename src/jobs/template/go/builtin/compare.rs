//! The comparison built-ins `eq`, `ne`, `lt`, `le`, `gt` and `ge`.
//! Pure: no I/O, clock or randomness.

use std::cmp::Ordering;

use super::super::fuel::Fuel;
use super::super::value::Value;

/// Classes of mutually comparable values.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Bool,
    Integer,
    Float,
    Complex,
    Text,
    Other,
}

fn kind(value: &Value) -> Kind {
    match value {
        Value::Bool(_) => Kind::Bool,
        Value::Int(_) | Value::Int64(_) | Value::Byte(_) | Value::Uint64(_) => Kind::Integer,
        Value::Float(_) => Kind::Float,
        Value::Complex(..) => Kind::Complex,
        Value::Text(_) => Kind::Text,
        Value::Absent | Value::Nil | Value::List(_) | Value::Map(_) | Value::Object(_) => {
            Kind::Other
        }
    }
}

fn to_i128(value: &Value) -> i128 {
    match value {
        Value::Uint64(value) => i128::from(*value),
        _ => value.whole().map_or(0, i128::from),
    }
}

fn incompatible(a: &Value, b: &Value) -> String {
    format!("incompatible types for comparison: {} and {}", a.type_of(), b.type_of())
}

/// Returns the bytes of a string, or of a value of a named string type.
fn text_of(value: &Value) -> Option<&[u8]> {
    match value {
        Value::Text(text) => Some(text),
        Value::Object(object) => object.underlying_text().map(str::as_bytes),
        _ => None,
    }
}

fn equal(a: &Value, b: &Value) -> Result<bool, String> {
    if a.is_nil() || b.is_nil() {
        return Ok(a.is_nil() && b.is_nil());
    }
    if let Some((a, b)) = text_of(a).zip(text_of(b)) {
        return Ok(a == b);
    }
    if kind(a) != kind(b) {
        return Err(incompatible(a, b));
    }
    match (a, b) {
        (Value::Bool(a), Value::Bool(b)) => Ok(a == b),
        #[expect(clippy::float_cmp, reason = "Go compares floats exactly")]
        (Value::Float(a), Value::Float(b)) => Ok(a == b),
        #[expect(clippy::float_cmp, reason = "Go compares floats exactly")]
        (Value::Complex(a, i), Value::Complex(b, j)) => Ok(a == b && i == j),
        _ if kind(a) == Kind::Integer => Ok(to_i128(a) == to_i128(b)),
        _ => Err(format!("type {} is not comparable", a.type_of())),
    }
}

/// Orders two values. Returns `None` if either is NaN.
fn order(a: &Value, b: &Value) -> Result<Option<Ordering>, String> {
    if kind(a) == Kind::Other || kind(b) == Kind::Other {
        return Err("invalid type for comparison".to_owned());
    }
    match (a, b) {
        (Value::Float(a), Value::Float(b)) => Ok(a.partial_cmp(b)),
        (Value::Text(a), Value::Text(b)) => Ok(Some(a.cmp(b))),
        _ if kind(a) == Kind::Integer && kind(b) == Kind::Integer => {
            Ok(Some(to_i128(a).cmp(&to_i128(b))))
        }
        _ => Err(incompatible(a, b)),
    }
}

fn compare(values: &[Value], holds: fn(Option<Ordering>) -> bool) -> Result<Value, String> {
    match values {
        [a, b] => order(a, b).map(|order| Value::Bool(holds(order))),
        _ => Err("missing argument for comparison".to_owned()),
    }
}

/// Whether the first argument equals any of the others.
pub(super) fn eq(values: &[Value], _: &mut Fuel) -> Result<Value, String> {
    let (first, others) = match values {
        [first, others @ ..] if !others.is_empty() => (first, others),
        _ => return Err("missing argument for comparison".to_owned()),
    };
    for other in others {
        if equal(first, other)? {
            return Ok(Value::Bool(true));
        }
    }
    Ok(Value::Bool(false))
}

pub(super) fn ne(values: &[Value], fuel: &mut Fuel) -> Result<Value, String> {
    eq(values, fuel).map(|value| Value::Bool(!value.is_true()))
}

pub(super) fn lt(values: &[Value], _: &mut Fuel) -> Result<Value, String> {
    compare(values, |order| order == Some(Ordering::Less))
}

pub(super) fn le(values: &[Value], _: &mut Fuel) -> Result<Value, String> {
    compare(values, |order| order.is_some_and(Ordering::is_le))
}

/// As in Go, this is the negation of `le`, and so is true for NaN.
pub(super) fn gt(values: &[Value], _: &mut Fuel) -> Result<Value, String> {
    compare(values, |order| !order.is_some_and(Ordering::is_le))
}

pub(super) fn ge(values: &[Value], _: &mut Fuel) -> Result<Value, String> {
    compare(values, |order| order != Some(Ordering::Less))
}

//! Arithmetic and `loop`. The second argument is the left operand: `subtract 1 5` is 4.
//! Pure: no I/O, clock or randomness.

use super::{Call, Function, MAX_ITEMS, Outcome, fixed, variadic};
use crate::go::Type::{self, Any};
use crate::go::{List, Value, parse_int};

const TWO: &[Type] = &[Any, Any];

pub(super) const FUNCTIONS: &[Function] = &[
    fixed(&["add"], TWO, |call| {
        let signed = |a: i64, b: i64| Some(a.wrapping_add(b));
        calculate(call, signed, |a, b| Some(a.wrapping_add(b)), |a, b| Some(a + b))
    }),
    fixed(&["subtract"], TWO, |call| {
        let signed = |a: i64, b: i64| Some(a.wrapping_sub(b));
        calculate(call, signed, |a, b| Some(a.wrapping_sub(b)), |a, b| Some(a - b))
    }),
    fixed(&["multiply"], TWO, |call| {
        let signed = |a: i64, b: i64| Some(a.wrapping_mul(b));
        calculate(call, signed, |a, b| Some(a.wrapping_mul(b)), |a, b| Some(a * b))
    }),
    fixed(&["divide"], TWO, |call| {
        let signed = |a: i64, b: i64| (b != 0).then(|| a.wrapping_div(b));
        calculate(call, signed, u64::checked_div, |a, b| Some(a / b))
    }),
    fixed(&["modulo"], TWO, |call| {
        let signed = |a: i64, b: i64| (b != 0).then(|| a.wrapping_rem(b));
        calculate(call, signed, u64::checked_rem, |_, _| None)
    }),
    fixed(&["minimum"], TWO, |call| choose(call, |a, b| a < b)),
    fixed(&["maximum"], TWO, |call| choose(call, |a, b| a > b)),
    variadic(&["loop"], &[], Any, count),
];

/// A numeric operand.
#[derive(Clone, Copy)]
enum Number {
    Signed(i64),
    Unsigned(u64),
    Float(f64),
}

impl Number {
    fn of(value: &Value) -> Result<Self, String> {
        match value {
            Value::Uint64(value) => Ok(Self::Unsigned(*value)),
            Value::Byte(value) => Ok(Self::Unsigned(u64::from(*value))),
            Value::Float(value) => Ok(Self::Float(*value)),
            _ => match value.whole() {
                Some(value) => Ok(Self::Signed(value)),
                None => Err(format!("expected a number, got {}", value.type_of())),
            },
        }
    }

    #[expect(clippy::cast_precision_loss, reason = "matches Go's conversion")]
    fn float(self) -> f64 {
        match self {
            Self::Signed(value) => value as f64,
            Self::Unsigned(value) => value as f64,
            Self::Float(value) => value,
        }
    }

    fn value(self) -> Value {
        match self {
            Self::Signed(value) => Value::Int64(value),
            Self::Unsigned(value) => Value::Uint64(value),
            Self::Float(value) => Value::Float(value),
        }
    }
}

/// Applies an operator to the second and first arguments, converted to a common type.
fn calculate(
    call: &Call<'_, '_>,
    signed: fn(i64, i64) -> Option<i64>,
    unsigned: fn(u64, u64) -> Option<u64>,
    float: fn(f64, f64) -> Option<f64>,
) -> Outcome {
    let (a, b) = (Number::of(call.value(1))?, Number::of(call.value(0))?);
    let result = match (a, b) {
        (Number::Signed(a), Number::Signed(b)) => signed(a, b).map(Number::Signed),
        (Number::Unsigned(a), Number::Unsigned(b)) => unsigned(a, b).map(Number::Unsigned),
        (Number::Signed(a), Number::Unsigned(b)) => signed(a, b.cast_signed()).map(Number::Signed),
        (Number::Unsigned(a), Number::Signed(b)) => signed(a.cast_signed(), b).map(Number::Signed),
        (a, b) => float(a.float(), b.float()).map(Number::Float),
    };
    let result = result.ok_or("integer divide by zero, or modulo of floats")?;
    Ok(result.value())
}

/// Returns the second argument if it wins the comparison, otherwise the first.
fn choose(call: &Call<'_, '_>, wins: fn(f64, f64) -> bool) -> Outcome {
    let (a, b) = (Number::of(call.value(1))?, Number::of(call.value(0))?);
    Ok(if wins(a.float(), b.float()) { a } else { b }.value())
}

/// `loop 3` and `loop 2 5`: a half-open range of integers.
fn count(call: &mut Call<'_, '_>) -> Outcome {
    let bound = |value: &Value| match value {
        Value::Text(text) => {
            let number = std::str::from_utf8(text).ok().and_then(|text| parse_int(text, 10));
            number.ok_or_else(|| "argument is not an integer".to_owned())
        }
        _ => value.whole().ok_or_else(|| format!("bad argument type: {}", value.type_of())),
    };
    let (from, to) = match call.values {
        [to] => (0, bound(to)?),
        [from, to] => (bound(from)?, bound(to)?),
        _ => return Err(format!("expected 1 or 2 arguments, but got {}", call.values.len())),
    };
    if to.saturating_sub(from) > MAX_ITEMS {
        return Err(format!("range has more than {MAX_ITEMS} elements"));
    }
    Ok(Value::List(List::flat(&Type::Int64, (from..to).map(Value::Int64).collect())))
}

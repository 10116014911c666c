//! Sprig's integer and decimal arithmetic. Arguments of any type are coerced.
//! Pure: no I/O, clock or randomness.

use super::super::{Call, Function, Outcome, fixed, variadic};
use super::convert::{float, to_int};
use super::decimal;
use crate::go::Type::{self, Any, Float, Int};
use crate::go::Value;

const ONE: &[Type] = &[Any];
const TWO: &[Type] = &[Any, Any];

pub(in crate::function) const FUNCTIONS: &[Function] = &[
    fixed(&["add1"], ONE, |call| Ok(Value::Int64(to_int(call.value(0)).wrapping_add(1)))),
    variadic(&["add"], &[], Any, |call| {
        Ok(Value::Int64(call.values.iter().map(to_int).fold(0, i64::wrapping_add)))
    }),
    fixed(&["sub"], TWO, |call| {
        Ok(Value::Int64(to_int(call.value(0)).wrapping_sub(to_int(call.value(1)))))
    }),
    variadic(&["mul"], ONE, Any, |call| {
        Ok(Value::Int64(call.values.iter().map(to_int).fold(1, i64::wrapping_mul)))
    }),
    fixed(&["div"], TWO, |call| divide(call, i64::wrapping_div)),
    fixed(&["mod"], TWO, |call| divide(call, i64::wrapping_rem)),
    variadic(&["max", "biggest"], ONE, Any, |call| {
        Ok(Value::Int64(call.values.iter().map(to_int).max().unwrap_or(0)))
    }),
    variadic(&["min"], ONE, Any, |call| {
        Ok(Value::Int64(call.values.iter().map(to_int).min().unwrap_or(0)))
    }),
    fixed(&["add1f"], ONE, |call| Ok(Value::Float(decimal::add(float(call.value(0)), 1.0)))),
    variadic(&["addf"], &[], Any, |call| {
        Ok(Value::Float(call.values.iter().map(float).fold(0.0, decimal::add)))
    }),
    variadic(&["subf"], ONE, Any, |call| Ok(reduce(call, decimal::subtract))),
    variadic(&["mulf"], ONE, Any, |call| Ok(reduce(call, decimal::multiply))),
    variadic(&["divf"], ONE, Any, |call| {
        if call.rest(1).iter().map(float).any(|value| value == 0.0) {
            return Err("decimal division by 0".to_owned());
        }
        Ok(reduce(call, |a, b| a / b))
    }),
    variadic(&["maxf"], ONE, Any, |call| Ok(reduce(call, f64::max))),
    variadic(&["minf"], ONE, Any, |call| Ok(reduce(call, f64::min))),
    fixed(&["ceil"], ONE, |call| Ok(Value::Float(float(call.value(0)).ceil()))),
    fixed(&["floor"], ONE, |call| Ok(Value::Float(float(call.value(0)).floor()))),
    variadic(&["round"], &[Any, Int], Float, |call| {
        let bound = call.rest(2).first().map_or(0.5, float);
        let places = i32::try_from(call.int(1).clamp(-400, 400)).unwrap_or(0);
        let power = 10f64.powi(places);
        let moved = float(call.value(0)) * power;
        let rounded = if moved.fract() >= bound { moved.ceil() } else { moved.floor() };
        Ok(Value::Float(rounded / power))
    }),
    fixed(&["randInt"], &[Int, Int], |call| {
        let (from, to) = (call.int(0), call.int(1));
        let range = to.checked_sub(from).filter(|range| *range > 0);
        let range = range.ok_or("the maximum must be greater than the minimum")?.unsigned_abs();
        let random = call.functions.random();
        let number = u64::from_le_bytes(random[..8].try_into().unwrap_or_default()) % range;
        Ok(Value::Int(from.wrapping_add_unsigned(number)))
    }),
];

fn divide(call: &Call<'_, '_>, of: fn(i64, i64) -> i64) -> Outcome {
    match to_int(call.value(1)) {
        0 => Err("integer divide by zero".to_owned()),
        divisor => Ok(Value::Int64(of(to_int(call.value(0)), divisor))),
    }
}

fn reduce(call: &Call<'_, '_>, of: fn(f64, f64) -> f64) -> Value {
    Value::Float(call.values.iter().map(float).reduce(of).unwrap_or(0.0))
}

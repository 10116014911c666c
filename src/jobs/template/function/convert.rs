//! Parsing and serialization functions. Pure: no I/O, clock or randomness.

use super::{Call, Function, Outcome, checked_text, fixed, json, toml, yaml};
use crate::go::Type::{Any, Text};
use crate::go::{Map, Value, parse_float, parse_int, parse_uint};

pub(super) const FUNCTIONS: &[Function] = &[
    fixed(&["parseBool"], &[Text], |call| {
        let bool = |text: &str| match text {
            "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
            "0" | "f" | "F" | "false" | "FALSE" | "False" | "" => Some(false),
            _ => None,
        };
        parsed(call, bool, Value::Bool, "true or false")
    }),
    fixed(&["parseFloat"], &[Text], |call| {
        parsed(call, |text| parse_float(or_zero(text)), Value::Float, "a number")
    }),
    fixed(&["parseInt"], &[Text], |call| {
        parsed(call, |text| parse_int(or_zero(text), 10), Value::Int64, "a whole number")
    }),
    fixed(&["parseUint"], &[Text], |call| {
        let number = |text: &str| parse_uint(or_zero(text), 10);
        parsed(call, number, Value::Uint64, "a non-negative integer")
    }),
    fixed(&["parseJSON"], &[Text], |call| {
        if call.bytes(0).is_empty() { Ok(empty_map()) } else { json::decode(call.bytes(0)) }
    }),
    fixed(&["parseYAML"], &[Text], |call| {
        if call.bytes(0).is_empty() {
            Ok(empty_map())
        } else {
            yaml::decode(call.text(0)?.trim_start_matches('\u{feff}'), call.fuel)
        }
    }),
    fixed(&["toJSON"], &[Any], |call| {
        checked_text(json::encode(call.value(0), json::Style::ESCAPED)?)
    }),
    fixed(&["toJSONPretty"], &[Any], |call| {
        checked_text(json::encode(call.value(0), json::Style::ESCAPED.pretty())?)
    }),
    fixed(&["toUnescapedJSON"], &[Any], |call| {
        checked_text(json::encode(call.value(0), json::Style::PLAIN)?)
    }),
    fixed(&["toUnescapedJSONPretty"], &[Any], |call| {
        checked_text(json::encode(call.value(0), json::Style::PLAIN.pretty())?)
    }),
    fixed(&["toYAML"], &[Any], |call| checked_text(yaml::encode(call.value(0))?)),
    fixed(&["toTOML"], &[Any], |call| checked_text(toml::encode(call.value(0))?)),
];

fn or_zero(text: &str) -> &str {
    if text.is_empty() { "0" } else { text }
}

/// Returns the result for empty input, which is an empty map.
fn empty_map() -> Value {
    Value::Map(Map::new(&Text, &Any))
}

/// Parses the first argument. The error omits it, because it may be a secret.
fn parsed<T>(
    call: &Call<'_, '_>,
    parse: impl Fn(&str) -> Option<T>,
    value: fn(T) -> Value,
    expected: &str,
) -> Outcome {
    let parsed = parse(call.text(0)?);
    parsed.map(value).ok_or_else(|| format!("argument is not {expected}"))
}

//! The sprig functions that need no external access. Templates call them with the prefix `sprig_`.
//! Pure: no I/O, clock or randomness.

mod convert;
mod crypto;
mod date;
mod decimal;
mod dict;
mod list;
mod math;
mod path;
mod reflect;
mod regex;
mod text;
mod url;
mod version;

use super::{Call, Function, MAX_ITEMS, Outcome, check_length};
use crate::go::{Fuel, List, Type, Value, print};

pub(super) const TABLES: &[&[Function]] = &[
    text::FUNCTIONS,
    convert::FUNCTIONS,
    math::FUNCTIONS,
    list::FUNCTIONS,
    dict::FUNCTIONS,
    reflect::FUNCTIONS,
    path::FUNCTIONS,
    regex::FUNCTIONS,
    date::FUNCTIONS,
    version::FUNCTIONS,
    url::FUNCTIONS,
    crypto::FUNCTIONS,
];

/// Formats any value as a string.
fn stringify(value: &Value) -> Result<String, String> {
    Ok(String::from_utf8_lossy(&print(std::slice::from_ref(value))?).into_owned())
}

/// Converts the non-nil items of a list to strings. Any other non-nil value becomes a single
/// string.
fn texts(value: &Value, fuel: &mut Fuel) -> Result<Vec<String>, String> {
    let items: &[Value] = match value {
        Value::List(list) => list,
        _ => std::slice::from_ref(value),
    };
    collect_texts(items.iter().filter(|item| !item.is_nil()).map(|item| charged(item, fuel)))
}

/// Like [`stringify()`], for a string that the function does not return and is not charged for.
fn charged(value: &Value, fuel: &mut Fuel) -> Result<String, String> {
    let text = stringify(value)?;
    fuel.spend(text.len() / 16)?;
    Ok(text)
}

/// Collects strings, and fails as soon as their total length exceeds the limit.
fn collect_texts(
    texts: impl Iterator<Item = Result<String, String>>,
) -> Result<Vec<String>, String> {
    let mut length = 0;
    let checked = texts.map(|text| {
        length += text.as_ref().map_or(0, String::len);
        check_length(length).and(text)
    });
    checked.collect()
}

/// Fails if a list of `length` items would be too long.
fn check_items(length: usize) -> Result<(), String> {
    if i64::try_from(length).is_ok_and(|length| length <= MAX_ITEMS) {
        return Ok(());
    }
    Err(format!("result has more than {MAX_ITEMS} elements"))
}

/// Builds a list of arbitrary values.
fn list(items: impl IntoIterator<Item = Value>) -> Outcome {
    Ok(Value::List(List::new(&Type::Any, items.into_iter().collect())?))
}

/// Returns the items of an argument that must be a list.
fn items<'a>(call: &Call<'a, '_>, at: usize, purpose: &str) -> Result<&'a [Value], String> {
    match call.value(at) {
        Value::List(list) => Ok(list),
        other => Err(format!("Cannot {purpose} on type {}", other.type_of())),
    }
}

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

use super::{Call, Function, Outcome};
use crate::go::{List, Type, Value, print};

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
fn texts(value: &Value) -> Result<Vec<String>, String> {
    match value {
        Value::List(list) => list.iter().filter(|item| !item.is_nil()).map(stringify).collect(),
        _ if value.is_nil() => Ok(Vec::new()),
        _ => Ok(vec![stringify(value)?]),
    }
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

//! ◆ The functions of sprig that need nothing from outside. Every name has the prefix `sprig_` in templates.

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

/// A value as text, whatever it is.
fn shown(value: &Value) -> Result<String, String> {
    Ok(String::from_utf8_lossy(&print(std::slice::from_ref(value))?).into_owned())
}

/// The items of a list as texts, without those that are nothing; or the one text that a value is.
fn texts(value: &Value) -> Result<Vec<String>, String> {
    match value {
        Value::List(list) => list.iter().filter(|item| !item.is_nil()).map(shown).collect(),
        _ if value.is_nil() => Ok(Vec::new()),
        _ => Ok(vec![shown(value)?]),
    }
}

/// A list of anything.
fn list(items: impl IntoIterator<Item = Value>) -> Outcome {
    Ok(Value::List(List::new(&Type::Any, items.into_iter().collect())?))
}

/// The items of an argument that must be a list.
fn items<'a>(call: &Call<'a, '_>, at: usize, purpose: &str) -> Result<&'a [Value], String> {
    match call.value(at) {
        Value::List(list) => Ok(list),
        other => Err(format!("Cannot {purpose} on type {}", other.type_of())),
    }
}

//! Type conversion of values. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::types::unify;
use super::{Number, Type, Value};

/// Reason for a failed conversion, worded to follow a colon.
pub(crate) type ConversionError = String;

/// Converts `value` to type `to`. Strings convert to and from numbers and booleans, tuples to lists
/// and sets, and objects to maps. `Any` leaves the value unchanged.
pub(crate) fn convert(value: &Value, to: &Type) -> Result<Value, ConversionError> {
    if let Value::Null(_) = value {
        return Ok(Value::Null(to.clone()));
    }
    match (value, to) {
        (_, Type::Any) => Ok(value.clone()),
        (Value::String(_), Type::String)
        | (Value::Number(_), Type::Number)
        | (Value::Bool(_), Type::Bool) => Ok(value.clone()),
        (Value::Number(number), Type::String) => Ok(Value::string(number.to_string())),
        (Value::Bool(flag), Type::String) => Ok(Value::string(flag.to_string())),
        (Value::String(text), Type::Number) => Number::parse(text)
            .filter(|_| !text.starts_with('+'))
            .map(Value::Number)
            .ok_or_else(|| "a number is required".to_owned()),
        (Value::String(text), Type::Bool) => to_bool(text),
        (_, Type::List(of)) => to_sequence(value, of, to, false),
        (_, Type::Set(of)) => to_sequence(value, of, to, true),
        (_, Type::Map(of)) => to_map(value, of, to),
        (_, Type::Tuple(element_types)) => to_tuple(value, element_types),
        (_, Type::Object(shape)) => to_object(value, shape),
        (_, Type::String | Type::Number | Type::Bool) => Err(required(to, value)),
    }
}

fn to_bool(text: &str) -> Result<Value, ConversionError> {
    match text {
        "true" | "1" => Ok(Value::Bool(true)),
        "false" | "0" => Ok(Value::Bool(false)),
        "True" | "TRUE" => {
            Err("a bool is required; to convert from string, use lowercase \"true\"".to_owned())
        }
        "False" | "FALSE" => {
            Err("a bool is required; to convert from string, use lowercase \"false\"".to_owned())
        }
        _ => Err("a bool is required".to_owned()),
    }
}

fn required(to: &Type, value: &Value) -> ConversionError {
    format!("{} required, but have {}", to.name(), value.kind_name())
}

fn to_sequence(value: &Value, of: &Type, to: &Type, set: bool) -> Result<Value, ConversionError> {
    let Some(items) = value.items() else { return Err(required(to, value)) };
    let of = element_type(items, of)?;
    let items: Result<Vec<Value>, ConversionError> = items
        .iter()
        .enumerate()
        .map(|(index, item)| {
            convert(item, &of).map_err(|reason| format!("element {index}: {reason}"))
        })
        .collect();
    let built = if set { Value::set(of, items?) } else { Value::list(of, items?) };
    built.map_err(|too_large| too_large.to_string())
}

/// Returns `of`, or the unified type of the elements if `of` is `Any`.
fn element_type(items: &[Value], of: &Type) -> Result<Type, ConversionError> {
    if *of != Type::Any || items.is_empty() {
        return Ok(of.clone());
    }
    let kinds: Vec<Type> = items.iter().map(Value::kind).collect();
    unify(&kinds).ok_or_else(|| "all list elements must have the same type".to_owned())
}

fn to_map(value: &Value, of: &Type, to: &Type) -> Result<Value, ConversionError> {
    let Some(entries) = value.entries() else {
        return Err(if value.items().is_some() {
            format!("{} required", to.name())
        } else {
            required(to, value)
        });
    };
    let of = if *of == Type::Any && !entries.is_empty() {
        let kinds: Vec<Type> = entries.values().map(Value::kind).collect();
        unify(&kinds).ok_or_else(|| "all map elements must have the same type".to_owned())?
    } else {
        of.clone()
    };
    let mut out = BTreeMap::new();
    for (name, item) in entries {
        let item = convert(item, &of).map_err(|reason| format!("element \"{name}\": {reason}"))?;
        out.insert(Rc::clone(name), item);
    }
    Value::map(of, out).map_err(|too_large| too_large.to_string())
}

fn to_tuple(value: &Value, element_types: &[Type]) -> Result<Value, ConversionError> {
    let items = value.items().filter(|items| items.len() == element_types.len());
    let Some(items) = items else { return Err("tuple required".to_owned()) };
    let items: Result<Vec<Value>, ConversionError> = items
        .iter()
        .zip(element_types)
        .enumerate()
        .map(|(index, (item, kind))| {
            convert(item, kind).map_err(|reason| format!("element {index}: {reason}"))
        })
        .collect();
    Value::tuple(items?).map_err(|too_large| too_large.to_string())
}

fn to_object(value: &Value, shape: &BTreeMap<Rc<str>, Type>) -> Result<Value, ConversionError> {
    let Some(entries) = value.entries() else {
        return Err(format!("object required, but have {}", value.kind_name()));
    };
    let missing: Vec<&str> =
        shape.keys().filter(|name| !entries.contains_key(*name)).map(AsRef::as_ref).collect();
    match missing.as_slice() {
        [] => {}
        [one] => return Err(format!("attribute \"{one}\" is required")),
        [some @ .., last] => {
            let some: Vec<String> = some.iter().map(|name| format!("\"{name}\"")).collect();
            return Err(format!("attributes {} and \"{last}\" are required", some.join(", ")));
        }
    }
    let mut out = BTreeMap::new();
    for (name, kind) in shape {
        let item = entries.get(name).unwrap_or(&Value::NULL);
        let item =
            convert(item, kind).map_err(|reason| format!("attribute \"{name}\": {reason}"))?;
        out.insert(Rc::clone(name), item);
    }
    Value::object(out).map_err(|too_large| too_large.to_string())
}

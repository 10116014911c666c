//! The built-ins `len`, `index` and `slice`. Pure: no I/O, clock or randomness.

use super::super::fuel::Fuel;
use super::super::value::{Key, Map, Value};

/// Returns the number of bytes, items or entries.
pub(super) fn len(values: &[Value], _: &mut Fuel) -> Result<Value, String> {
    let length = match values.first() {
        Some(Value::Text(text)) => text.len(),
        Some(Value::List(list)) => list.len(),
        Some(Value::Map(map)) => map.len(),
        Some(value) if !value.is_nil() => return Err(format!("len of type {}", value.type_of())),
        _ => return Err("len of nil".to_owned()),
    };
    Ok(Value::Int(i64::try_from(length).unwrap_or(i64::MAX)))
}

/// Converts `value` to an index below `length`.
fn checked_index(value: &Value, length: usize) -> Result<usize, String> {
    let at = match value {
        Value::Absent | Value::Nil => return Err("cannot index slice/array with nil".to_owned()),
        Value::Uint64(at) => i128::from(*at),
        _ => value
            .whole()
            .map(i128::from)
            .ok_or_else(|| format!("cannot index slice/array with type {}", value.type_of()))?,
    };
    let found = usize::try_from(at).ok().filter(|at| *at < length);
    found.ok_or_else(|| format!("index out of range: {at}"))
}

fn entry(map: &Map, index: &Value) -> Result<Value, String> {
    let is_integer = map.key().zero().whole().is_some() && index.whole().is_some();
    let key = Key::of(index).filter(|_| is_integer || map.key().accepts(index));
    let key =
        key.ok_or_else(|| format!("value has type {}; should be {}", index.type_of(), map.key()))?;
    Ok(map.get(&key).unwrap_or_else(|| map.zero()))
}

/// Applies each index in turn.
pub(super) fn index(values: &[Value], _: &mut Fuel) -> Result<Value, String> {
    let [first, indexes @ ..] = values else { return Err("missing argument for index".to_owned()) };
    let mut value = first.clone();
    if value.is_nil() {
        return Err("index of untyped nil".to_owned());
    }
    for index in indexes {
        value = match &value {
            Value::List(list) => {
                let at = checked_index(index, list.len())?;
                list.get(at).cloned().unwrap_or(Value::Nil)
            }
            Value::Text(text) => {
                let at = checked_index(index, text.len())?;
                Value::Byte(text.get(at).copied().unwrap_or(0))
            }
            Value::Map(map) => entry(map, index)?,
            Value::Absent | Value::Nil => return Err("index of nil pointer".to_owned()),
            other => return Err(format!("can't index item of type {}", other.type_of())),
        };
    }
    Ok(value)
}

/// Slices a list, or the bytes of a string.
pub(super) fn slice(values: &[Value], _: &mut Fuel) -> Result<Value, String> {
    let [value, indexes @ ..] = values else { return Err("missing argument for slice".to_owned()) };
    let length = match value {
        Value::List(list) => list.len(),
        Value::Text(_) if indexes.len() == 3 => {
            return Err("cannot 3-index slice a string".to_owned());
        }
        Value::Text(text) => text.len(),
        Value::Absent | Value::Nil => return Err("slice of untyped nil".to_owned()),
        other => return Err(format!("can't slice item of type {}", other.type_of())),
    };
    if indexes.len() > 3 {
        return Err(format!("too many slice indexes: {}", indexes.len()));
    }
    let mut bounds = [0, length, length];
    for (bound, index) in bounds.iter_mut().zip(indexes) {
        *bound = checked_index(index, length + 1)?;
    }
    let [from, to, capacity] = bounds;
    if from > to || to > capacity {
        return Err(format!("invalid slice index: {} > {}", from.max(to), to.min(capacity)));
    }
    Ok(match value {
        Value::Text(text) => Value::text(text.get(from..to).unwrap_or_default()),
        Value::List(list) => Value::List(list.part(from, to)),
        other => other.clone(),
    })
}

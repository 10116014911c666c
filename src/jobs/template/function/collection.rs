//! Membership tests, map merging and grouping. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use super::{Call, Function, Outcome, fixed};
use crate::go::Type::{self, Any};
use crate::go::{Fuel, Key, List, MAP_STEPS, Map, Value};

pub(super) const FUNCTIONS: &[Function] = &[
    fixed(&["in"], &[Any, Any], |call| {
        contains(call.value(0), call.value(1), call.fuel).map(Value::Bool)
    }),
    fixed(&["contains"], &[Any, Any], |call| {
        contains(call.value(1), call.value(0), call.fuel).map(Value::Bool)
    }),
    fixed(&["containsAny"], &[Type::LIST, Any], |call| Ok(Value::Bool(count(call)? > 0))),
    fixed(&["containsNone"], &[Type::LIST, Any], |call| Ok(Value::Bool(count(call)? == 0))),
    fixed(&["containsAll"], &[Type::LIST, Any], |call| {
        Ok(Value::Bool(count(call)? == call.items(0).len()))
    }),
    fixed(&["containsNotAll"], &[Type::LIST, Any], |call| {
        Ok(Value::Bool(count(call)? < call.items(0).len()))
    }),
    fixed(&["mergeMap"], &[Type::MAP, Type::MAP], |call| {
        merge(call.map(0)?, call.map(1)?, MergePrecedence::First, call.fuel)?;
        Ok(call.value(0).clone())
    }),
    fixed(&["mergeMapWithOverride"], &[Type::MAP, Type::MAP], |call| {
        merge(call.map(0)?, call.map(1)?, MergePrecedence::Last, call.fuel)?;
        Ok(call.value(0).clone())
    }),
    fixed(&["explodeMap"], &[Type::MAP], |call| explode_paths(call.map(0)?.entries(), call.fuel)),
    fixed(&["byTag"], &[Any], |call| group(call, "Tags")),
    fixed(&["byPort"], &[Any], |call| group(call, "Port")),
];

/// Whether a list contains an item, or a string a substring. Integers never equal floats.
fn contains(all: &Value, one: &Value, fuel: &mut Fuel) -> Result<bool, String> {
    Ok(match (all, one) {
        (Value::List(list), _) => {
            let length = if let Value::Text(text) = one { text.len() } else { 0 };
            fuel.spend((1 + list.len() / 4).saturating_mul(1 + length / 1024))?;
            list.iter().any(|item| match (item, one) {
                (Value::Text(item), Value::Text(one)) => item == one,
                #[expect(clippy::float_cmp, reason = "Go compares floats exactly")]
                (Value::Float(item), Value::Float(one)) => item == one,
                _ => item.whole().is_some_and(|item| one.whole() == Some(item)),
            })
        }
        (Value::Text(all), Value::Text(one)) => {
            fuel.spend(1 + all.len() / 16)?;
            memchr::memmem::find(all, one).is_some()
        }
        _ => false,
    })
}

/// Counts the items of the first argument that the second contains.
fn count(call: &mut Call<'_, '_>) -> Result<usize, String> {
    let mut count = 0;
    for item in call.items(0) {
        count += usize::from(contains(call.value(1), item, call.fuel)?);
    }
    Ok(count)
}

/// The map whose value is used when both have a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MergePrecedence {
    /// The destination, unless its value is a zero value.
    First,
    /// The source.
    Last,
}

/// Merges `from` into `into`, recursing into nested maps.
pub(super) fn merge(
    into: &Map,
    from: &Map,
    precedence: MergePrecedence,
    fuel: &mut Fuel,
) -> Result<(), String> {
    for (key, value) in from.entries() {
        fuel.spend(1)?;
        match (into.get(&key), &value) {
            (Some(Value::Map(into)), Value::Map(from)) => merge(&into, from, precedence, fuel)?,
            (Some(existing), _) if precedence == MergePrecedence::First && existing.is_true() => {}
            _ => into.set(key, value)?,
        }
    }
    Ok(())
}

/// Expands entries with slash-separated keys into nested maps.
pub(super) fn explode_paths(
    entries: impl IntoIterator<Item = (Key, Value)>,
    fuel: &mut Fuel,
) -> Outcome {
    let all = Map::new(&Type::Text, &Any);
    for (key, value) in entries {
        let Key::Text(path) = key else { continue };
        fuel.spend(1 + path.len() / 4)?;
        let mut map = all.clone();
        let mut parts = path.split(|byte| *byte == b'/').peekable();
        while let Some(part) = parts.next() {
            let key = Key::text(part);
            if parts.peek().is_none() {
                if !part.is_empty() {
                    map.set(key, value.clone())?;
                }
                break;
            }
            let inner = match map.get(&key) {
                Some(Value::Map(inner)) => inner,
                Some(_) => return Err("a path component is not a map".to_owned()),
                None => {
                    fuel.spend(MAP_STEPS)?;
                    let inner = Map::new(&Type::Text, &Any);
                    map.set(key, Value::Map(inner.clone()))?;
                    inner
                }
            };
            map = inner;
        }
    }
    Ok(Value::Map(all))
}

/// Groups services by a field. A list field puts the service in several groups.
fn group(call: &mut Call<'_, '_>, field: &str) -> Outcome {
    let mut groups: BTreeMap<Key, Vec<Value>> = BTreeMap::new();
    for item in call.items(0) {
        let field_value = match item {
            Value::Object(object) => object.member(field, &[]),
            _ => None,
        };
        let field_value = field_value
            .ok_or_else(|| format!("type {} has no field {field}", item.type_of()))??;
        let keys = match &field_value {
            Value::List(list) => list.to_vec(),
            _ => vec![field_value],
        };
        call.fuel.spend(keys.len())?;
        for key in keys.iter().filter_map(Key::of) {
            groups.entry(key).or_default().push(item.clone());
        }
    }
    let key: &'static Type = if field == "Port" { &Type::Int } else { &Type::Text };
    let map = Map::new(key, &Type::LIST);
    for (key, items) in groups {
        map.set(key, Value::List(List::new(&Any, items)?))?;
    }
    Ok(Value::Map(map))
}

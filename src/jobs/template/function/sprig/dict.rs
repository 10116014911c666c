//! Sprig's dictionary and JSON functions. As in Go, `set`, `unset` and the merges modify their
//! argument. Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use super::super::collection::{MergePrecedence, merge};
use super::super::json::{self, Style};
use super::super::{Call, Function, Outcome, checked_text, fixed, variadic};
use super::list::copy;
use super::{charged, check_items, list};
use crate::go::Type::{self, Any, Text};
use crate::go::{Key, Map, Value};

const MAP: Type = Type::MAP;

pub(in crate::function) const FUNCTIONS: &[Function] = &[
    variadic(&["dict"], &[], Any, |call| {
        let map = Map::new(&Text, &Any);
        for pair in call.values.chunks(2) {
            let value = pair.get(1).cloned().unwrap_or_else(|| Value::text(""));
            map.set(Key::text(charged(&pair[0], call.fuel)?), value)?;
        }
        Ok(Value::Map(map))
    }),
    fixed(&["get"], &[MAP, Text], |call| {
        let found = call.map(0)?.get(&Key::text(call.bytes(1)));
        Ok(found.unwrap_or_else(|| Value::text("")))
    }),
    fixed(&["set"], &[MAP, Text, Any], |call| {
        call.map(0)?.set(Key::text(call.bytes(1)), call.value(2).clone())?;
        Ok(call.value(0).clone())
    }),
    fixed(&["unset"], &[MAP, Text], |call| {
        call.map(0)?.remove(&Key::text(call.bytes(1)));
        Ok(call.value(0).clone())
    }),
    fixed(&["hasKey"], &[MAP, Text], |call| {
        Ok(Value::Bool(call.map(0)?.get(&Key::text(call.bytes(1))).is_some()))
    }),
    variadic(&["pluck"], &[Text], MAP, |call| {
        let key = Key::text(call.bytes(0));
        let maps: Result<Vec<&Map>, String> =
            (1..call.values.len()).map(|at| call.map(at)).collect();
        list(maps?.into_iter().filter_map(|map| map.get(&key)))
    }),
    variadic(&["keys"], &[], MAP, |call| {
        let mut keys = Vec::new();
        for at in 0..call.values.len() {
            keys.extend(call.map(at)?.entries().into_iter().map(|(key, _)| key.value()));
            check_items(keys.len())?;
        }
        Ok(Value::List(crate::go::List::flat(&Text, keys)))
    }),
    fixed(&["values"], &[MAP], |call| {
        list(call.map(0)?.entries().into_iter().map(|(_, value)| value))
    }),
    variadic(&["pick"], &[MAP], Text, |call| choose(call, |is_named| is_named)),
    variadic(&["omit"], &[MAP], Text, |call| choose(call, |is_named| !is_named)),
    variadic(&["merge", "mustMerge"], &[MAP], MAP, |call| merge_all(call, MergePrecedence::First)),
    variadic(&["mergeOverwrite", "mustMergeOverwrite"], &[MAP], MAP, |call| {
        merge_all(call, MergePrecedence::Last)
    }),
    variadic(&["dig"], &[], Any, dig),
    fixed(&["deepCopy", "mustDeepCopy"], &[Any], |call| match call.value(0) {
        Value::Absent | Value::Nil => Err("cannot copy nil".to_owned()),
        value => copy(call, value),
    }),
    fixed(&["fromJson"], &[Text], |call| Ok(json::decode(call.bytes(0)).unwrap_or(Value::Nil))),
    fixed(&["mustFromJson"], &[Text], |call| json::decode(call.bytes(0))),
    fixed(&["toJson", "mustToJson"], &[Any], |call| {
        checked_text(json::encode(call.value(0), Style::ESCAPED)?)
    }),
    fixed(&["toPrettyJson", "mustToPrettyJson"], &[Any], |call| {
        checked_text(json::encode(call.value(0), Style::ESCAPED.pretty())?)
    }),
    fixed(&["toRawJson", "mustToRawJson"], &[Any], |call| {
        checked_text(json::encode(call.value(0), Style::PLAIN)?)
    }),
];

/// Implements `pick` and `omit`.
fn choose(call: &Call<'_, '_>, keeps: fn(bool) -> bool) -> Outcome {
    let named: BTreeSet<Key> = call.rest(1).iter().filter_map(Key::of).collect();
    let entries = call.map(0)?.entries().into_iter();
    Map::of(entries.filter(|(key, _)| keeps(named.contains(key)))).map(Value::Map)
}

fn merge_all(call: &mut Call<'_, '_>, precedence: MergePrecedence) -> Outcome {
    for at in 1..call.values.len() {
        merge(call.map(0)?, call.map(at)?, precedence, call.fuel)?;
    }
    Ok(call.value(0).clone())
}

/// Implements `dig "a" "b" default dict`.
fn dig(call: &mut Call<'_, '_>) -> Outcome {
    let [keys @ .., default, map] = call.values else {
        return Err("dig needs at least three arguments".to_owned());
    };
    if keys.is_empty() {
        return Err("dig needs at least three arguments".to_owned());
    }
    let mut value = map.clone();
    for key in keys {
        let Value::Map(map) = &value else {
            return Err("a key leads through a value that is not a map".to_owned());
        };
        match Key::of(key).and_then(|key| map.get(&key)) {
            Some(inner) => value = inner,
            None => return Ok(default.clone()),
        }
    }
    Ok(value)
}

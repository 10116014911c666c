//! `byKey`, `byMeta` and `explode`, which regroup the results of other functions.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use super::kv::{PAIR, PAIR_NAME};
use super::records::INSTANCE;
use crate::function::collection::explode_paths;
use crate::function::{Call, Function, Outcome, fixed};
use crate::go::{Key, List, Map, Object as _, Record, Type, Value};

const PAIRS: Type = Type::List(&PAIR);
const PAIRS_BY_KEY: Type = Type::Map(&Type::Text, &PAIR);
const INSTANCES: Type = Type::List(&INSTANCE);

pub(in crate::function) const FUNCTIONS: &[Function] = &[
    fixed(&["byKey"], &[PAIRS], by_key),
    fixed(&["byMeta"], &[Type::Text, INSTANCES], by_meta),
    fixed(&["explode"], &[PAIRS], |call| {
        let entries = call.items(0).iter().filter_map(|item| {
            let pair = item.downcast::<Record>()?;
            Some((Key::of(pair.get("Key")?)?, pair.get("Value")?.clone()))
        });
        explode_paths(entries, call.fuel)
    }),
];

/// Groups pairs by the first component of their key, and removes that component.
fn by_key(call: &mut Call<'_, '_>) -> Outcome {
    let mut groups: BTreeMap<Key, Map> = BTreeMap::new();
    for pair in call.items(0).iter().filter_map(Value::downcast::<Record>) {
        let Some(Value::Text(key)) = pair.get("Key") else { continue };
        call.fuel.spend(16 + key.len() / 8)?;
        let mut parts = key.splitn(2, |byte| *byte == b'/');
        let (Some(folder), Some(rest @ [_, ..])) = (parts.next(), parts.next()) else { continue };
        let fields = pair.fields().into_iter();
        let fields =
            fields.map(|(name, old)| (name, if name == "Key" { Value::text(rest) } else { old }));
        let group = groups.entry(Key::text(folder)).or_insert_with(|| Map::new(&Type::Text, &PAIR));
        group.set(Key::text(rest), Record::new(PAIR_NAME, fields.collect()).into())?;
    }
    let all = Map::new(&Type::Text, &PAIRS_BY_KEY);
    for (folder, group) in groups {
        all.set(folder, Value::Map(group))?;
    }
    Ok(Value::Map(all))
}

/// Groups instances by the values of comma-separated metadata keys.
fn by_meta(call: &mut Call<'_, '_>) -> Outcome {
    let keys = call.text(0)?;
    let mut groups: BTreeMap<String, Vec<Value>> = BTreeMap::new();
    for item in call.items(1) {
        let meta = item.downcast::<Record>().and_then(|instance| instance.get("ServiceMeta"));
        let Some(Value::Map(meta)) = meta else { continue };
        let mut parts = Vec::new();
        for key in keys.split(',') {
            let part = group_name(meta, key)?;
            call.fuel.spend(2 + (key.len() + part.len()) / 8)?;
            parts.push(part);
        }
        groups.entry(parts.join("_")).or_default().push(item.clone());
    }
    let all = Map::new(&Type::Text, &INSTANCES);
    for (name, instances) in groups {
        all.set(Key::text(name), Value::List(List::new(&INSTANCE, instances)?))?;
    }
    Ok(Value::Map(all))
}

/// Returns the part of a group's name for one key. With the suffix `|int`, the value is padded so
/// that groups sort by number.
fn group_name(meta: &Map, key: &str) -> Result<String, String> {
    let number_key = key.strip_suffix("|int");
    let value = match meta.get(&Key::text(number_key.unwrap_or(key))) {
        Some(Value::Text(value)) if !value.is_empty() => {
            String::from_utf8_lossy(&value).into_owned()
        }
        _ if number_key.is_some() => "0".to_owned(),
        _ => format!("_no_{key}_"),
    };
    if number_key.is_some() {
        let number = value.parse::<i64>().map_err(|_| "a value with `|int` is not an integer")?;
        return Ok(format!("{number:05}"));
    }
    Ok(value.replace(|c: char| !c.is_ascii_alphanumeric() && c != '-', "_"))
}

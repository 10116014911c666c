//! Building blocks for diffs: flattening of fields to strings, and comparison of blocks and lists.
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use stead_sys::sort::{CollectMap as _, Order as _};

use super::{DiffType, FieldDiff, ObjectDiff};

/// Field values as strings, by name.
pub(super) type FlatFields = BTreeMap<String, String>;

/// Whether a diff includes unchanged fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ShowUnchanged {
    Shown,
    Hidden,
}

/// Fields that hold string maps. Each entry becomes a field such as `Meta[key]`.
const MAPS: [&str; 7] =
    ["CanaryMeta", "Config", "Env", "GetterHeaders", "GetterOptions", "Meta", "TaggedAddresses"];

/// Flattens the scalars and maps of an object, except those in `without`.
pub(super) fn flat(value: &Value, without: &[&str]) -> FlatFields {
    let mut flat = FlatFields::new();
    for (name, value) in value.as_object().into_iter().flatten() {
        if without.contains(&name.as_str()) {
            continue;
        }
        match value {
            Value::Object(map) if MAPS.contains(&name.as_str()) => {
                for (key, value) in map {
                    flatten_into(&mut flat, format!("{name}[{key}]"), value);
                }
            }
            Value::Null | Value::Object(_) | Value::Array(_) => {}
            scalar => {
                flat.insert(name.clone(), text(scalar));
            }
        }
    }
    flat
}

/// Flattens the listed scalars of an object. Each comes with the zero value to use if the JSON
/// omits it.
pub(super) fn named(value: &Value, fields: &[(&str, &str)]) -> FlatFields {
    if value.is_null() {
        return FlatFields::new();
    }
    let field = |(name, zero): &(&str, &str)| {
        let text = value.get(*name).map_or_else(|| (*zero).to_owned(), text);
        ((*name).to_owned(), text)
    };
    fields.iter().map(field).collect_map()
}

/// Flattens a free-form object recursively, into names such as `args[0]` and `labels[0][k]`.
pub(super) fn deep(value: &Value) -> FlatFields {
    let mut flat = FlatFields::new();
    for (name, value) in value.as_object().into_iter().flatten() {
        flatten_into(&mut flat, name.clone(), value);
    }
    flat
}

fn flatten_into(flat: &mut FlatFields, path: String, value: &Value) {
    match value {
        Value::Object(map) => {
            for (key, value) in map {
                flatten_into(flat, format!("{path}[{key}]"), value);
            }
        }
        Value::Array(items) => {
            for (at, value) in items.iter().enumerate() {
                flatten_into(flat, format!("{path}[{at}]"), value);
            }
        }
        scalar => {
            flat.insert(path, text(scalar));
        }
    }
}

fn text(value: &Value) -> String {
    match value {
        Value::Null => "nil".to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// Compares one field. Returns `None` if it is unchanged and hidden.
pub(super) fn field(
    name: &str,
    old: &str,
    new: &str,
    unchanged: ShowUnchanged,
) -> Option<FieldDiff> {
    let kind = match (old, new) {
        (old, new) if old == new && unchanged == ShowUnchanged::Hidden => return None,
        (old, new) if old == new => DiffType::None,
        ("", _) => DiffType::Added,
        (_, "") => DiffType::Deleted,
        (_, _) => DiffType::Edited,
    };
    let (old, new) = (old.to_owned(), new.to_owned());
    Some(FieldDiff { kind, name: name.to_owned(), old, new, annotations: Vec::new() })
}

/// Compares all fields, sorted by name.
pub(super) fn fields(
    old: &FlatFields,
    new: &FlatFields,
    unchanged: ShowUnchanged,
) -> Vec<FieldDiff> {
    let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let value = |flat: &FlatFields, name: &String| flat.get(name).cloned().unwrap_or_default();
    names
        .into_iter()
        .filter_map(|name| field(name, &value(old, name), &value(new, name), unchanged))
        .collect()
}

/// Compares a block without nested blocks. The diff type follows from its fields. Returns `None` if
/// they are unchanged.
pub(super) fn simple(name: &str, old: &FlatFields, new: &FlatFields) -> Option<ObjectDiff> {
    let fields = fields(old, new, ShowUnchanged::Shown);
    let has = |kind: DiffType| fields.iter().any(|field| field.kind == kind);
    let (added, deleted) = (has(DiffType::Added), has(DiffType::Deleted));
    let kind = match (has(DiffType::Edited), added, deleted) {
        (true, _, _) | (_, true, true) => DiffType::Edited,
        (_, true, _) => DiffType::Added,
        (_, _, true) => DiffType::Deleted,
        (false, false, false) => return None,
    };
    Some(ObjectDiff { kind, name: name.to_owned(), fields, objects: Vec::new() })
}

/// Applies [`simple`] to all scalars of two objects.
pub(super) fn simple_of(name: &str, old: &Value, new: &Value) -> Option<ObjectDiff> {
    simple(name, &flat(old, &[]), &flat(new, &[]))
}

/// Compares a block with nested blocks. The diff type follows from which sides exist. Returns
/// `None` if it is unchanged.
pub(super) fn block(
    name: &str,
    old: &Value,
    new: &Value,
    flat: impl Fn(&Value) -> FlatFields,
    objects: impl FnOnce() -> Vec<ObjectDiff>,
) -> Option<ObjectDiff> {
    if old == new {
        return None;
    }
    let kind = kind(old, new);
    let fields = fields(&flat(old), &flat(new), ShowUnchanged::Shown);
    Some(ObjectDiff { kind, name: name.to_owned(), fields, objects: objects() })
}

/// Returns the diff type of two values that are known to differ.
pub(super) fn kind(old: &Value, new: &Value) -> DiffType {
    match (old.is_null(), new.is_null()) {
        (true, true) => DiffType::None,
        (true, false) => DiffType::Added,
        (false, true) => DiffType::Deleted,
        (false, false) => DiffType::Edited,
    }
}

/// Compares unordered string lists. Returns `None` if both are empty.
pub(super) fn set(name: &str, old: &Value, new: &Value) -> Option<ObjectDiff> {
    let texts = |value: &Value| -> BTreeSet<String> {
        value.as_array().into_iter().flatten().map(text).collect()
    };
    let (old, new) = (texts(old), texts(new));
    let mut fields: Vec<FieldDiff> = Vec::new();
    for text in old.union(&new) {
        let is = |set: &BTreeSet<String>| if set.contains(text) { text.as_str() } else { "" };
        fields.extend(field(name, is(&old), is(&new), ShowUnchanged::Shown));
    }
    fields.order_by(|a, b| (a.kind, &a.old, &a.new).cmp(&(b.kind, &b.old, &b.new)));
    let has = |kind: DiffType| fields.iter().any(|field| field.kind == kind);
    let kind = match (has(DiffType::Added), has(DiffType::Deleted)) {
        (true, true) => DiffType::Edited,
        (true, false) => DiffType::Added,
        (false, true) => DiffType::Deleted,
        (false, false) if fields.is_empty() => return None,
        (false, false) => DiffType::None,
    };
    Some(ObjectDiff { kind, name: name.to_owned(), fields, objects: Vec::new() })
}

/// Returns the elements of an array, or none for any other value.
pub(super) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Compares lists whose elements have no identity. An element on one side only is added or deleted.
pub(super) fn set_of(
    old: &Value,
    new: &Value,
    diff: impl Fn(&Value, &Value) -> Option<ObjectDiff>,
) -> Vec<ObjectDiff> {
    let (old, new) = (items(old), items(new));
    let mut found = Vec::new();
    for item in new.iter().filter(|item| !old.contains(item)) {
        found.extend(diff(&Value::Null, item));
    }
    for item in old.iter().filter(|item| !new.contains(item)) {
        found.extend(diff(item, &Value::Null));
    }
    found
}

/// Compares lists whose elements are matched by key. The last duplicate key wins.
pub(super) fn keyed<'a>(
    old: impl IntoIterator<Item = (&'a str, &'a Value)>,
    new: impl IntoIterator<Item = (&'a str, &'a Value)>,
    diff: impl Fn(&Value, &Value) -> Option<ObjectDiff>,
) -> Vec<ObjectDiff> {
    let old: BTreeMap<&str, &Value> = old.into_iter().collect_map();
    let new: BTreeMap<&str, &Value> = new.into_iter().collect_map();
    let keys: BTreeSet<&str> = old.keys().chain(new.keys()).copied().collect();
    let value =
        |map: &BTreeMap<&str, &'a Value>, key: &str| map.get(key).copied().unwrap_or(&Value::Null);
    keys.into_iter().filter_map(|key| diff(value(&old, key), value(&new, key))).collect()
}

/// Like [`keyed`], with a field of the elements as the key.
pub(super) fn keyed_by(
    key: &str,
    old: &Value,
    new: &Value,
    diff: impl Fn(&Value, &Value) -> Option<ObjectDiff>,
) -> Vec<ObjectDiff> {
    let keys = |value: &'_ Value| -> Vec<(String, Value)> {
        items(value)
            .iter()
            .map(|item| (item[key].as_str().unwrap_or_default().to_owned(), item.clone()))
            .collect()
    };
    let (old, new) = (keys(old), keys(new));
    let pairs = |list: &'_ [(String, Value)]| -> Vec<(String, Value)> { list.to_vec() };
    let (old, new) = (pairs(&old), pairs(&new));
    keyed(
        old.iter().map(|(key, value)| (key.as_str(), value)),
        new.iter().map(|(key, value)| (key.as_str(), value)),
        diff,
    )
}

/// Compares lists whose elements are matched by position.
pub(super) fn by_position(
    old: &Value,
    new: &Value,
    diff: impl Fn(&Value, &Value) -> Option<ObjectDiff>,
) -> Vec<ObjectDiff> {
    let (old, new) = (items(old), items(new));
    let at = |list: &'_ [Value], index: usize| list.get(index).cloned().unwrap_or_default();
    (0..old.len().max(new.len()))
        .filter_map(|index| diff(&at(old, index), &at(new, index)))
        .collect()
}

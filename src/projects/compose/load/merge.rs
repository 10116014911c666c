//! Merges normalized documents, for override files, `include` and `extends`.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use super::node::{Node, Tag, Value};
use super::schema::Shape;

/// Merges `over` into `base`. The tags of `over` stay in the result until [`settle`] applies them.
pub(super) fn merge(base: &mut Node, over: Node, shape: &Shape) {
    let shape = shape.long_form();
    match (shape, &mut base.value, over.value) {
        (Shape::List(_), Value::List(items), Value::List(more)) if over.tag == Tag::Merge => {
            items.extend(more);
        }
        (Shape::Object(_) | Shape::Named(_), _, Value::Null) if over.tag == Tag::Merge => {}
        (
            Shape::Object(_) | Shape::Named(_) | Shape::Pairs | Shape::Any,
            Value::Map(map),
            Value::Map(more),
        ) if over.tag == Tag::Merge => {
            for (key, node) in more {
                match map.entry(key) {
                    Entry::Vacant(entry) => {
                        entry.insert(node);
                    }
                    Entry::Occupied(mut entry) => {
                        // The options of one logging driver do not apply to another.
                        let drivers = entry.get().str("driver").zip(node.str("driver"));
                        let replaces = entry.key() == "logging"
                            && matches!(shape, Shape::Object(_))
                            && drivers.is_some_and(|(old, new)| old != new);
                        let child = if replaces { &Shape::Text } else { shape.child(entry.key()) };
                        merge(entry.get_mut(), node, child);
                    }
                }
            }
        }
        (_, _, value) => *base = Node { value, order: base.order, ..over },
    }
}

/// Removes the values tagged `!reset`, and keeps the last of the list items that are the same.
pub(super) fn settle(node: &mut Node, shape: &Shape) {
    let shape = shape.long_form();
    node.tag = Tag::Merge;
    match &mut node.value {
        Value::Map(map) => {
            map.retain(|_, child| child.tag != Tag::Reset);
            for (key, child) in map {
                settle(child, shape.child(key));
            }
        }
        Value::List(items) => {
            items.retain(|item| item.tag != Tag::Reset);
            if !matches!(shape, Shape::List(_)) {
                return;
            }
            let mut positions = BTreeMap::new();
            for item in std::mem::take(items) {
                let next = items.len();
                let position =
                    identity(&item).map_or(next, |id| *positions.entry(id).or_insert(next));
                match items.get_mut(position) {
                    Some(earlier) => *earlier = item,
                    None => items.push(item),
                }
            }
        }
        _ => {}
    }
}

/// Returns the part of a list item that must be unique.
fn identity(item: &Node) -> Option<String> {
    if let Some(target) = item.int::<u16>("target") {
        let address = item.str("host_ip").unwrap_or("0.0.0.0");
        return Some(format!(
            "{address} {:?} {target} {:?}",
            item.str("published"),
            item.str("protocol")
        ));
    }
    let path = item.get("path").unwrap_or(item).as_path();
    (item.as_str().or_else(|| item.str("target")).map(str::to_owned))
        .or_else(|| item.str("source").map(|source| format!("/{source}")))
        .or_else(|| path.map(|path| path.to_string_lossy().into_owned()))
}

//! Prints a resolved project in Compose's long form. The output is a Compose file with the same
//! meaning.

use std::convert::Infallible;

use serde_json::Value as Json;
use stead_sys::escape::ComposeText;
use stead_yaml::{Dialect, Shape};

use super::node::{Node, Value};
use super::number::{self, Plain};
use super::resolve::VARIABLE_VALUE;

const TOP_LEVEL_ORDER: [&str; 6] =
    ["name", "services", "networks", "volumes", "secrets", "configs"];

/// Returns the document for `compose config`.
pub(super) fn document(root: Node) -> Json {
    let mut document = unescaped(root);
    escape_dollars(&mut document);
    document
}

/// Like [`document`], for a tree whose variables are not substituted.
pub(super) fn unescaped(mut root: Node) -> Json {
    root.remove("version");
    for kind in ["secrets", "configs"] {
        for (_, object) in root.get_mut(kind).and_then(Node::map_mut).into_iter().flatten() {
            object.remove(VARIABLE_VALUE);
        }
    }
    let first =
        TOP_LEVEL_ORDER.map(|key| root.remove(key).map(|node| (key.to_owned(), json(&node))));
    let rest = root.entries().map(|(key, node)| (key.clone(), json(node)));
    first.into_iter().flatten().chain(rest).collect()
}

pub(super) fn json(node: &Node) -> Json {
    match &node.value {
        Value::Null => Json::Null,
        Value::Text(text) => text.as_str().into(),
        Value::Plain(text) => match number::resolve(text) {
            Some(Plain::Bool(value)) => value.into(),
            Some(Plain::Int(value)) => {
                i64::try_from(value).map_or_else(|_| text.as_str().into(), Json::from)
            }
            Some(Plain::Float(value)) => value.into(),
            None => text.as_str().into(),
        },
        Value::Bool(value) => (*value).into(),
        Value::Int(value) => (*value).into(),
        Value::Float(value) => {
            value.to_string().parse::<i64>().map_or_else(|_| (*value).into(), Json::from)
        }
        Value::Bytes(value) => value.to_string().into(),
        Value::Duration(value) => {
            let nanos = i64::try_from(value.as_nanos()).unwrap_or(i64::MAX);
            stead_model::duration::format(stead_model::Nanos(nanos)).into()
        }
        Value::Mode(value) => format!("0{value:o}").into(),
        Value::Path { path, .. } => path.to_string_lossy().as_ref().into(),
        Value::List(items) => items.iter().map(json).collect(),
        Value::Map(map) => map.iter().map(|(key, child)| (key.clone(), json(child))).collect(),
    }
}

pub(super) fn escape_dollars(value: &mut Json) {
    match value {
        Json::String(text) => *text = ComposeText(text).to_string(),
        Json::Array(items) => items.iter_mut().for_each(escape_dollars),
        Json::Object(map) => map.values_mut().for_each(escape_dollars),
        _ => {}
    }
}

pub(crate) fn yaml(document: &Json) -> String {
    let Ok(mut text) = stead_yaml::write::<Yaml>(document);
    if !text.ends_with('\n') {
        text.push('\n');
    }
    text
}

struct Yaml;

impl Dialect for Yaml {
    type Value = Json;
    type Error = Infallible;

    const INDENTS_LITERAL_ITEMS: bool = false;

    fn shape(value: &Json) -> Result<Shape<Json>, Infallible> {
        let quote =
            |text: &str| stead_yaml::quote(text, |digits| number::resolve(digits).is_some());
        Ok(match value {
            Json::String(text) if is_literal_block(text) => Shape::Literal(text.clone()),
            Json::String(text) => Shape::Inline(quote(text)),
            Json::Array(items) => Shape::Sequence(items.clone()),
            Json::Object(map) => {
                Shape::Mapping(map.iter().map(|(key, item)| (quote(key), item.clone())).collect())
            }
            other => Shape::Inline(other.to_string()),
        })
    }

    fn check_length(_: usize) -> Result<(), Infallible> {
        Ok(())
    }
}

/// Whether `text` has several lines, and reads back unchanged from a block without indicators.
fn is_literal_block(text: &str) -> bool {
    text.trim_end().contains('\n')
        && !text.starts_with([' ', '\n'])
        && !text.ends_with("\n\n")
        && text
            .split('\n')
            .all(|line| !line.ends_with(' ') && line.chars().all(stead_yaml::is_printable))
}

//! The normalized value of any key, for the keys that have no field in the project's types.
//!
//! Those types are released and cannot get new fields, so the loader's tree travels in their
//! `extensions`, under a name that no file can use. Only this module writes and reads that entry.
//! Each node is the array `[file, line, column, value]`.

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};
use stead_sys::sort::CollectMap as _;

use super::{Extension, Part, Project, Service, Source, Text, TextMap, Variable};
use crate::Location;
use crate::load::node::{Node, Value};

/// The entry of `extensions` that holds the tree.
const TREE: &str = "stead keys";

/// A value in its long form, with the type that the loader's schema gives it. A key that is not set
/// has no value, no items and no entries.
#[derive(Clone, Copy)]
pub struct Key<'a>(&'a Json);

impl std::fmt::Debug for Key<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Key({})", self.location())
    }
}

impl<'a> Key<'a> {
    const UNSET: Self = Self(&Json::Null);

    fn root(extensions: &'a BTreeMap<String, Extension>) -> Self {
        extensions.get(TREE).map_or(Self::UNSET, |tree| Self(&tree.value))
    }

    fn value(self) -> &'a Json {
        &self.0[3]
    }

    /// Whether the key is present and not null.
    pub fn is_set(self) -> bool {
        !self.value().is_null()
    }

    /// Returns the position of the key, or of the item of a list.
    pub fn location(self) -> Location {
        let number = |at: usize| self.0[at].as_u64().and_then(|n| n.try_into().ok()).unwrap_or(0);
        let file = self.0[0].as_str().unwrap_or_default().into();
        Location { file, line: number(1), column: number(2) }
    }

    /// Returns the entry `name` of a mapping. The name may contain dots.
    #[must_use]
    pub fn entry(self, name: &str) -> Self {
        Self(&self.value()["map"][name])
    }

    /// Returns the value at a path such as `ipam.config`.
    #[must_use]
    pub fn get(self, path: &str) -> Self {
        path.split('.').fold(self, Self::entry)
    }

    /// Returns the entries of a mapping, sorted by name.
    pub fn entries(self) -> impl Iterator<Item = (&'a str, Self)> {
        let entries = self.value()["map"].as_object().into_iter().flatten();
        entries.map(|(name, node)| (name.as_str(), Self(node)))
    }

    /// Returns the items of a list.
    pub fn items(self) -> impl Iterator<Item = Self> {
        self.value().as_array().into_iter().flatten().map(Self)
    }

    /// Returns a string or an absolute path. It may be empty.
    pub fn text(self) -> Option<Text> {
        let mut text = Text::literal("", &self.location());
        for part in self.value()["text"].as_array()? {
            if let Some(literal) = part.as_str() {
                text.push(Part::Literal(literal));
                continue;
            }
            let source = match &part[1] {
                Json::String(file) => Source::EnvFile(file.as_str().into()),
                Json::Bool(true) => Source::DotEnv,
                _ => Source::Process,
            };
            let variable = Variable { name: part[0].as_str()?.into(), source };
            text.push(Part::Variable(&variable, part[2].as_str()?));
        }
        Some(text)
    }

    /// Returns a string that is not empty, with the values of its variables in place.
    pub fn string(self) -> Option<String> {
        self.text().map(|text| text.as_str().to_owned()).filter(|text| !text.is_empty())
    }

    /// Returns the strings of a list.
    pub fn texts(self) -> Vec<Text> {
        self.items().filter_map(Self::text).collect()
    }

    /// Returns the strings of a mapping, without the entries that are null.
    pub fn text_map(self) -> TextMap {
        self.entries().filter_map(|(name, key)| Some((name.to_owned(), key.text()?))).collect_map()
    }

    pub fn bool(self) -> Option<bool> {
        self.value().as_bool()
    }

    /// Whether the value is `true`.
    pub fn flag(self) -> bool {
        self.bool() == Some(true)
    }

    /// Returns an integer, a size in bytes or a mode, if it fits in `T`.
    pub fn int<T: TryFrom<i64>>(self) -> Option<T> {
        self.value().as_i64()?.try_into().ok()
    }
}

/// Converts the keys of `node` that `is_kept` selects to an entry of `extensions`.
pub(crate) fn extension(node: &Node, is_kept: fn(&str) -> bool) -> (String, Extension) {
    let value = encode(node, &|name| !name.starts_with("x-") && is_kept(name));
    (TREE.to_owned(), Extension { location: node.key.clone(), value })
}

/// Encodes a node. A duration is in nanoseconds, and a list is an array of nodes.
fn encode(node: &Node, is_kept: &dyn Fn(&str) -> bool) -> Json {
    let literal = |value: &str| text(&Text::literal(value, &node.location));
    let child = |node| encode(node, &|_| true);
    let value = match &node.value {
        Value::Null => Json::Null,
        Value::Text(value) => text(value),
        Value::Plain(value) => literal(value),
        Value::Path { path, .. } => literal(&path.to_string_lossy()),
        Value::Bool(value) => (*value).into(),
        Value::Int(value) | Value::Bytes(value) => (*value).into(),
        Value::Float(value) => (*value).into(),
        Value::Mode(value) => (*value).into(),
        Value::Duration(value) => u64::try_from(value.as_nanos()).unwrap_or(u64::MAX).into(),
        Value::List(items) => items.iter().map(child).collect(),
        Value::Map(map) => {
            let kept = map.iter().filter(|(name, _)| is_kept(name));
            Json::from_iter([("map", kept.map(|(name, it)| (name, child(it))).collect::<Json>())])
        }
    };
    Json::Array(vec![(*node.key.file).into(), node.key.line.into(), node.key.column.into(), value])
}

/// Encodes the value of a string.
fn text(text: &Text) -> Json {
    let part = |part| match part {
        Part::Literal(literal) => json!(literal),
        Part::Variable(Variable { name, source: Source::EnvFile(file) }, value) => {
            json!([**name, **file, value])
        }
        Part::Variable(Variable { name, source }, value) => {
            json!([**name, *source == Source::DotEnv, value])
        }
    };
    Json::from_iter([("text", text.parts().into_iter().map(part).collect::<Json>())])
}

impl Service {
    /// Returns the value at a path such as `build.args`. `environment`, `labels`, `ports` and the
    /// `x-` keys are only in their fields.
    pub fn key(&self, path: &str) -> Key<'_> {
        Key::root(&self.extensions).get(path)
    }

    /// Whether the image comes from the service's `build`, and never from a registry.
    pub fn is_only_built(&self) -> bool {
        let policy = self.pull_policy.as_ref().map(Text::as_str);
        self.key("build").is_set()
            && (self.key("image").string().is_none() || matches!(policy, Some("build" | "never")))
    }

    /// Returns the service's settings for one of its `networks`.
    pub fn network_key(&self, network: &str) -> Key<'_> {
        self.key("networks").entry(network)
    }
}

impl Project {
    /// Returns the definition of a top-level network, by its key in [`Self::networks`].
    pub fn network_key(&self, network: &str) -> Key<'_> {
        Key::root(&self.extensions).entry("networks").entry(network)
    }
}

//! The tree that a Compose file is read into, with a location on every value.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::{Diagnostic, Location, Text};

/// Approximate memory of a node, and of a mapping without its entries.
pub(super) const NODE_BYTES: usize = 200;
pub(super) const MAP_BYTES: usize = 2_400;

pub(crate) type Map = BTreeMap<String, Node>;

/// A value. The parser produces `Null`, `Text`, `Plain`, `List` and `Map`; normalization gives the
/// scalars their types.
#[derive(Debug, Clone, Default)]
pub(crate) enum Value {
    #[default]
    Null,
    Text(Text),
    /// An unquoted number or boolean, as it was written.
    Plain(String),
    Bool(bool),
    Int(i64),
    Float(f64),
    Bytes(i64),
    Duration(Duration),
    Mode(u32),
    /// An absolute path on the host.
    Path {
        path: PathBuf,
        is_relative: bool,
    },
    List(Vec<Node>),
    Map(Map),
}

/// The effect of a value on the one that it overrides.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Tag {
    #[default]
    Merge,
    Reset,
    Override,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Node {
    /// Position of the value.
    pub location: Location,
    /// Position of the key, or of the value in a list.
    pub key: Location,
    /// Increases from key to key, through all files.
    pub order: usize,
    pub tag: Tag,
    pub value: Value,
}

impl Node {
    pub(super) fn new(location: &Location, value: Value) -> Self {
        Self { location: location.clone(), key: location.clone(), value, ..Self::default() }
    }

    /// Creates a node at the position of this one.
    pub(super) fn derive(&self, value: Value) -> Self {
        Self::new(&self.location, value)
    }

    /// Creates a string at the position of this node.
    pub(super) fn literal(&self, text: impl Into<String>) -> Self {
        self.derive(Value::Text(Text::literal(text, &self.location)))
    }

    /// Creates a mapping at the position of this node.
    pub(super) fn object<const N: usize>(&self, entries: [(&str, Self); N]) -> Self {
        self.derive(Value::Map(entries.map(|(key, node)| (key.to_owned(), node)).into()))
    }

    pub(super) fn is_null(&self) -> bool {
        matches!(self.value, Value::Null)
    }

    /// Returns a string, number or boolean as it was written.
    pub(super) fn scalar(&self) -> Option<Text> {
        match &self.value {
            Value::Text(text) => Some(text.clone()),
            Value::Plain(text) => Some(Text::literal(text, &self.location)),
            _ => None,
        }
    }

    pub(super) fn as_str(&self) -> Option<&str> {
        match &self.value {
            Value::Text(text) => Some(text.as_str()),
            Value::Plain(text) => Some(text),
            _ => None,
        }
    }

    pub(super) fn as_path(&self) -> Option<&Path> {
        if let Value::Path { path, .. } = &self.value { Some(path) } else { None }
    }

    pub(super) fn items(&self) -> &[Self] {
        if let Value::List(items) = &self.value { items } else { &[] }
    }

    pub(super) fn map(&self) -> Option<&Map> {
        if let Value::Map(map) = &self.value { Some(map) } else { None }
    }

    pub(super) fn map_mut(&mut self) -> Option<&mut Map> {
        if let Value::Map(map) = &mut self.value { Some(map) } else { None }
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = (&String, &Self)> {
        self.map().into_iter().flatten()
    }

    /// Returns the value at a path of keys such as `deploy.replicas`.
    pub(super) fn get(&self, path: &str) -> Option<&Self> {
        path.split('.').try_fold(self, |node, key| node.map()?.get(key))
    }

    pub(super) fn get_mut(&mut self, key: &str) -> Option<&mut Self> {
        self.map_mut()?.get_mut(key)
    }

    pub(super) fn remove(&mut self, key: &str) -> Option<Self> {
        self.map_mut()?.remove(key)
    }

    /// Sets a key of a mapping. A null becomes a mapping first.
    pub(super) fn set(&mut self, key: &str, node: Self) {
        if self.is_null() {
            self.value = Value::Map(Map::new());
        }
        if let Some(map) = self.map_mut() {
            map.insert(key.to_owned(), node);
        }
    }

    /// Sets a key to a string, unless it has a value.
    pub(super) fn set_default(&mut self, key: &str, text: &str) {
        if self.get(key).is_none_or(Self::is_null) {
            self.set(key, self.literal(text));
        }
    }

    /// Returns the items of the list at `path`.
    pub(super) fn list(&self, path: &str) -> &[Self] {
        self.get(path).map(Self::items).unwrap_or_default()
    }

    /// Returns the entries of the mapping at `path`.
    pub(super) fn entries_of(
        &self,
        path: &str,
    ) -> impl Iterator<Item = (&String, &Self)> + use<'_> {
        self.get(path).and_then(Self::map).into_iter().flatten()
    }

    /// Returns the string at `path`. As in Compose, an empty string is not set.
    pub(super) fn str(&self, path: &str) -> Option<&str> {
        self.get(path)?.as_str().filter(|text| !text.is_empty())
    }

    pub(super) fn text(&self, path: &str) -> Option<Text> {
        self.get(path)?.scalar().filter(|text| !text.as_str().is_empty())
    }

    pub(super) fn bool(&self, path: &str) -> Option<bool> {
        if let Value::Bool(value) = self.get(path)?.value { Some(value) } else { None }
    }

    pub(super) fn flag(&self, path: &str) -> bool {
        self.bool(path) == Some(true)
    }

    /// Returns the integer, size or mode at `path`, if it fits in `T`.
    pub(super) fn int<T: TryFrom<i64>>(&self, path: &str) -> Option<T> {
        match self.get(path)?.value {
            Value::Int(value) | Value::Bytes(value) => value.try_into().ok(),
            Value::Mode(value) => i64::from(value).try_into().ok(),
            _ => None,
        }
    }

    pub(super) fn float(&self, path: &str) -> Option<f64> {
        if let Value::Float(value) = self.get(path)?.value { Some(value) } else { None }
    }

    pub(super) fn duration(&self, path: &str) -> Option<Duration> {
        if let Value::Duration(value) = self.get(path)?.value { Some(value) } else { None }
    }

    /// Returns the approximate memory of a copy.
    pub(super) fn bytes(&self) -> usize {
        NODE_BYTES
            + match &self.value {
                Value::Text(text) => text.as_str().len() + text.parts().len() * NODE_BYTES / 4,
                Value::Plain(text) => text.len(),
                Value::Path { path, .. } => path.as_os_str().len(),
                Value::List(items) => items.iter().map(Self::bytes).sum(),
                Value::Map(map) => {
                    MAP_BYTES + map.iter().map(|(k, node)| k.len() + node.bytes()).sum::<usize>()
                }
                _ => 0,
            }
    }

    /// Returns the error for an invalid value of the key `name`.
    pub(super) fn invalid(&self, name: &str, expected: &str) -> Diagnostic {
        let value = self.scalar().map(|text| format!(" `{}`", excerpt(&text))).unwrap_or_default();
        Diagnostic::error(&self.location, format!("invalid {name}{value}: expected {expected}"))
    }
}

/// Returns the start of a text for a message, without the values of variables.
pub(super) fn excerpt(text: &Text) -> String {
    stead_sys::text::excerpt(&text.redacted())
}

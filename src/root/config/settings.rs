//! Merged settings of all configuration files. Later files override earlier ones, and each value
//! keeps its source location. Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde_json::{Map, Value};
use stead_model::Nanos;
use stead_sys::address;
use stead_sys::sort::CollectMap as _;

use super::error::{ConfigError, Result};
use super::lenient;
use super::schema::{self, Kind, Support};
use super::syntax::{Setting, SourceLocation};

/// Default RPC port, shown in error messages.
const RPC_PORT: u16 = 4647;

/// Values and locations by dotted path.
#[derive(Debug, Clone, Default)]
pub(super) struct Settings {
    entries: BTreeMap<String, (Value, SourceLocation)>,
    /// The names that make up each path, which may themselves contain dots.
    paths: BTreeSet<Vec<String>>,
    /// Warnings about unimplemented settings.
    pub(super) warnings: Vec<String>,
}

/// Lists that a later file appends to instead of replacing.
const APPENDED: [&str; 2] = ["client.servers", "server.retry_join"];

impl Settings {
    /// Merges the settings of one file. Fails on an unknown setting or a wrong type.
    pub(super) fn merge(&mut self, settings: Vec<Setting>) -> Result<()> {
        for Setting { path, value, location } in settings {
            let name = path.join(".");
            let Some((kind, support)) = schema::find(&path) else {
                return Err(ConfigError::Unknown {
                    place: location,
                    suggestion: schema::suggest(&path),
                    path: name,
                });
            };
            let Some(value) = normalize(kind, &name, value) else { continue };
            check_kind(kind, &value, &name, &location)?;
            match support {
                Support::Unimplemented if name.starts_with("plugin.") => {
                    let text = "has no effect outside of the plugin's `config` block";
                    self.warnings.push(format!("{location}: `{name}` {text}"));
                }
                Support::Unimplemented => {
                    self.warnings.push(format!("{location}: `{name}` has no effect yet"));
                }
                Support::Supported | Support::Ignored => {}
            }
            let earlier = self.entries.get(&name).map(|(value, _)| value.clone());
            let value = match (earlier, value) {
                (Some(Value::Array(mut list)), Value::Array(more))
                    if APPENDED.contains(&name.as_str()) =>
                {
                    list.extend(more);
                    Value::Array(list)
                }
                (_, value) => value,
            };
            self.entries.insert(name, (value, location));
            self.paths.insert(path);
        }
        Ok(())
    }

    /// Replaces the setting `old` with `value` at `new`, and keeps its location.
    pub(super) fn rename(&mut self, old: &str, new: &str, value: Value) {
        if let Some((_, location)) = self.entries.remove(old) {
            self.entries.insert(new.to_owned(), (value, location));
        }
    }

    /// Returns the sorted paths whose values differ from `other`'s, except for ignored settings.
    pub(super) fn differences(&self, other: &Self) -> Vec<String> {
        let is_used = |path: &&Vec<String>| {
            schema::find(path).is_some_and(|(_, support)| support == Support::Supported)
        };
        let names = self.paths.union(&other.paths).filter(is_used).map(|path| path.join("."));
        names.filter(|name| self.get(name) != other.get(name)).collect()
    }

    /// Returns the settings in a top-level block, with their paths below it.
    pub(super) fn within(&self, block: &str) -> Vec<(Vec<String>, Value)> {
        let paths = self.paths.iter().filter(|path| path.len() > 1 && path[0] == block);
        paths
            .filter_map(|path| Some((path[1..].to_vec(), self.get(&path.join("."))?.clone())))
            .collect()
    }

    /// Like [`Self::get`], but also finds a value inside an object that an ancestor is set to.
    pub(super) fn nested(&self, path: &str) -> Option<Value> {
        self.get(path).cloned().or_else(|| {
            let (above, key) = path.rsplit_once('.')?;
            merge_blocks(&self.nested(above)?).get(key).filter(|value| !value.is_null()).cloned()
        })
    }

    /// Returns the entries of the map at `path`, which may be written as a block or as an object.
    pub(super) fn map(&self, path: &str) -> Map<String, Value> {
        let mut map = match self.get(path).map(merge_blocks) {
            Some(Value::Object(map)) => map,
            Some(_) | None => Map::new(),
        };
        let prefix = format!("{path}.");
        map.extend(self.entries.iter().filter_map(|(name, (value, _))| {
            Some((name.strip_prefix(&prefix)?.to_owned(), value.clone()))
        }));
        map
    }

    /// Builds an error about a combination of settings, at the first of `paths` that is set.
    pub(super) fn conflict(&self, paths: &[&str], text: &str) -> ConfigError {
        ConfigError::Settled(match paths.iter().find_map(|path| self.entries.get(*path)) {
            Some((_, location)) => format!("{location}: {text}"),
            None => text.to_owned(),
        })
    }

    /// Returns the path and the value of every setting.
    pub(super) fn values(&self) -> impl Iterator<Item = (&String, &Value)> {
        self.entries.iter().map(|(name, (value, _))| (name, value))
    }

    /// Returns a setting's value. Null counts as unset.
    pub(super) fn get(&self, path: &str) -> Option<&Value> {
        self.entries.get(path).map(|(value, _)| value).filter(|value| !value.is_null())
    }

    /// Returns the location of a setting or block, or else of its nearest ancestor that is set.
    fn location(&self, path: &str) -> SourceLocation {
        let prefix = format!("{path}.");
        let mut below = self.entries.iter().filter(|(name, _)| name.starts_with(&prefix));
        let found = self.entries.get(path).or_else(|| below.next().map(|(_, entry)| entry));
        match (found, path.rsplit_once('.')) {
            (Some((_, location)), _) => location.clone(),
            (None, Some((above, _))) if above.contains('.') => self.location(above),
            // A flag may have set a setting of a top-level block.
            (None, _) => SourceLocation::default(),
        }
    }

    /// Returns a string. As in HCL 1, numbers and booleans are converted.
    pub(super) fn text(&self, path: &str) -> Option<String> {
        lenient::text(self.get(path)?)
    }

    /// Returns the flag's value if given, else the setting, else the default.
    pub(super) fn text_or(&self, explicit: Option<&String>, path: &str, default: &str) -> String {
        explicit.cloned().or_else(|| self.text(path)).unwrap_or_else(|| default.to_owned())
    }

    /// Returns the RPC addresses from the server lists at `paths`.
    pub(super) fn servers(&self, paths: &[&str]) -> Result<Vec<String>> {
        let mut servers = Vec::new();
        for path in paths {
            for server in self.list(path) {
                if server.contains("provider=") {
                    let text = format!(
                        "invalid server `{server}`: cloud auto-join is not supported; use an \
                         address such as `10.0.0.1:{RPC_PORT}`"
                    );
                    return Err(self.invalid(path, &text));
                }
                if server.is_empty() || server.contains([' ', '=', '/']) {
                    let text = format!(
                        "invalid server `{server}`: expected an address or hostname with an \
                         optional port, such as `10.0.0.1:{RPC_PORT}`"
                    );
                    return Err(self.invalid(path, &text));
                }
                servers.push(address::server_rpc_addr(&server));
            }
        }
        Ok(servers)
    }

    /// Returns a boolean. As in HCL 1, strings are converted.
    pub(super) fn flag(&self, path: &str) -> Option<bool> {
        let value = self.get(path)?;
        value.as_bool().or_else(|| value.as_str().map(|text| matches!(text, "true" | "1")))
    }

    /// Returns an integer, or an error if it does not fit in `T`.
    pub(super) fn number<T: TryFrom<i64>>(&self, path: &str) -> Result<Option<T>> {
        let Some(value) = self.get(path) else { return Ok(None) };
        let number = value.as_i64().or_else(|| value.as_str().and_then(|text| text.parse().ok()));
        let fits = number.and_then(|number| T::try_from(number).ok());
        fits.map(Some).ok_or_else(|| self.invalid(path, "the number is out of range"))
    }

    pub(super) fn number_or<T: TryFrom<i64>>(&self, path: &str, or: T) -> Result<T> {
        Ok(self.number(path)?.unwrap_or(or))
    }

    /// Returns the file at `path`, which the setting `switch` requires.
    pub(super) fn file_for(&self, switch: &str, path: &str) -> Result<PathBuf> {
        let missing = || self.invalid(switch, &format!("`{path}` is required"));
        self.text(path).map(PathBuf::from).ok_or_else(missing)
    }

    /// Returns a non-negative duration.
    pub(super) fn duration(&self, path: &str) -> Result<Option<Nanos>> {
        let Some(value) = self.get(path) else { return Ok(None) };
        let read = lenient::duration(value).map(Some);
        read.ok_or_else(|| self.invalid(path, "expected a duration such as 30s, 5m or 1h30m"))
    }

    /// Returns a list of strings, empty if unset.
    pub(super) fn list(&self, path: &str) -> Vec<String> {
        let list = self.get(path).and_then(Value::as_array);
        list.into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
    }

    /// Returns a list of strings, or the default if unset.
    pub(super) fn list_or(&self, path: &str, default: Vec<String>) -> Vec<String> {
        if self.get(path).is_some() { self.list(path) } else { default }
    }

    /// Returns the labels of the blocks at `path`, such as `lan` for `client.host_network "lan"`.
    pub(super) fn blocks(&self, path: &str) -> BTreeSet<String> {
        let block: Vec<&str> = path.split('.').collect();
        let below = self.paths.iter().filter(|names| names.iter().take(block.len()).eq(&block));
        below.filter_map(|names| names.get(block.len()).cloned()).collect()
    }

    /// Returns the values below `path` as strings, keyed by the rest of their path. Null counts as
    /// unset.
    pub(super) fn strings_below(&self, path: &str) -> BTreeMap<String, String> {
        let prefix = format!("{path}.");
        let below = self.entries.iter().filter_map(|(name, (value, _))| {
            let rest = name.strip_prefix(&prefix).filter(|_| !value.is_null())?;
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            Some((rest.to_owned(), text))
        });
        below.collect_map()
    }

    /// Returns the `plugin.<name>.config` object of each plugin.
    pub(super) fn plugins(&self) -> BTreeMap<String, Map<String, Value>> {
        let mut plugins: BTreeMap<String, Map<String, Value>> = BTreeMap::new();
        for (name, (value, _)) in &self.entries {
            let Some((plugin, rest)) =
                name.strip_prefix("plugin.").and_then(|rest| rest.split_once('.'))
            else {
                continue;
            };
            let config = plugins.entry(plugin.to_owned()).or_default();
            match (rest.strip_prefix("config."), value) {
                (Some(path), value) => put(config, path, value.clone()),
                (None, value) if rest == "config" => {
                    if let Value::Object(map) = merge_blocks(value) {
                        config.extend(map);
                    }
                }
                (None, _) => {}
            }
        }
        plugins
    }

    /// Fails with [`Self::invalid`] if `is_bad`.
    pub(super) fn reject(&self, is_bad: bool, path: &str, reason: &str) -> Result<()> {
        if is_bad { Err(self.invalid(path, reason)) } else { Ok(()) }
    }

    /// Builds an invalid-value error at the location of the setting.
    pub(super) fn invalid(&self, path: &str, reason: &str) -> ConfigError {
        ConfigError::Value {
            place: self.location(path),
            path: path.to_owned(),
            reason: reason.to_owned(),
        }
    }
}

/// Merges each list of objects, the JSON form of repeated blocks, into one object.
fn merge_blocks(value: &Value) -> Value {
    match value {
        Value::Object(map) => {
            map.iter().map(|(key, value)| (key.clone(), merge_blocks(value))).collect()
        }
        Value::Array(list) if !list.is_empty() && list.iter().all(Value::is_object) => {
            let parts = list.iter().filter_map(Value::as_object).flatten();
            parts.map(|(key, value)| (key.clone(), merge_blocks(value))).collect()
        }
        plain => plain.clone(),
    }
}

fn put(map: &mut Map<String, Value>, path: &str, value: Value) {
    match path.split_once('.') {
        None => {
            map.insert(path.to_owned(), value);
        }
        Some((first, rest)) => {
            let below = map.entry(first).or_insert_with(|| Value::Object(Map::new()));
            if let Some(below) = below.as_object_mut() {
                put(below, rest, value);
            }
        }
    }
}

/// Converts the other spellings that Nomad accepts. Returns `None` for an empty or zero value that
/// Nomad treats as unset, which files generated from templates often contain.
fn normalize(kind: Kind, name: &str, value: Value) -> Option<Value> {
    const OPTIONAL: [&str; 5] =
        ["bind_addr", "client.node_pool", "data_dir", "datacenter", "log_level"];
    let is_address = name.starts_with("addresses.") || name.starts_with("advertise.");
    if value == "" && (kind == Kind::Duration || is_address || OPTIONAL.contains(&name)) {
        return None;
    }
    if value == 0 && name.ends_with("_dynamic_port") {
        return None;
    }
    let converted = match value.as_f64() {
        _ if kind == Kind::Bool => lenient::flag(&value).map(Value::from),
        Some(percent) if name.ends_with("_usage_threshold") => {
            format!("{percent:.0}").parse::<i64>().ok().map(Value::from)
        }
        Some(_) | None => None,
    };
    Some(converted.unwrap_or(value))
}

fn check_kind(kind: Kind, value: &Value, path: &str, location: &SourceLocation) -> Result<()> {
    let is_bool_text = matches!(value.as_str(), Some("true" | "false" | "1" | "0"));
    let is_number_text = value.as_str().is_some_and(|text| text.parse::<i64>().is_ok());
    let (fits, wanted) = match kind {
        Kind::Any => (true, ""),
        Kind::Bool => (value.is_boolean() || is_bool_text, "true or false"),
        Kind::Int => (value.is_i64() || is_number_text, "a whole number"),
        Kind::Text => (value.is_string() || value.is_number() || value.is_boolean(), "text"),
        Kind::Duration => (value.is_string() || value.is_i64(), "a duration such as 30s"),
        Kind::List => (
            value.as_array().is_some_and(|list| list.iter().all(Value::is_string)),
            "a list of strings",
        ),
    };
    if fits || value.is_null() {
        return Ok(());
    }
    Err(ConfigError::Kind { place: location.clone(), path: path.to_owned(), wanted })
}

//! Typed access to a task's `config` block.
//!
//! The block is a map of JSON values. Nested blocks are lists of maps, numbers can be written as
//! strings, and an unknown key is an error that lists the valid keys.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::error::DriverError;

/// Keys accepted in a driver's config or in one of its nested blocks.
#[derive(Debug)]
pub(crate) struct Schema {
    /// Driver name, for error messages.
    pub driver: &'static str,
    /// Supported keys.
    pub known: &'static [&'static str],
    /// Nomad keys that are not supported, each with the reason.
    pub unsupported: &'static [(&'static str, &'static str)],
}

/// A config map whose keys have been checked against a schema.
#[derive(Debug)]
pub(crate) struct Keys<'a> {
    driver: &'static str,
    /// Key prefix for error messages, such as `mount.`. Empty at the top level.
    prefix: String,
    map: &'a Map<String, Value>,
}

impl<'a> Keys<'a> {
    /// Rejects `map` if it has a key that is not in `schema`.
    pub(crate) fn check(schema: &Schema, map: &'a Map<String, Value>) -> Result<Self, DriverError> {
        Self::check_with_prefix(schema, map, String::new())
    }

    fn check_with_prefix(
        schema: &Schema,
        map: &'a Map<String, Value>,
        prefix: String,
    ) -> Result<Self, DriverError> {
        let driver = schema.driver;
        for (key, value) in map {
            if schema.known.contains(&key.as_str()) || is_unset(value) {
                continue;
            }
            let key = format!("{prefix}{key}");
            let bare = key.strip_prefix(&prefix).unwrap_or(&key);
            return Err(match schema.unsupported.iter().find(|(name, _)| *name == bare) {
                Some((_, reason)) => DriverError::Unsupported { driver, key, why: reason },
                None => DriverError::UnknownKey { driver, key, known: schema.known.join(", ") },
            });
        }
        Ok(Self { driver, prefix, map })
    }

    fn value(&self, key: &str) -> Option<&'a Value> {
        self.map.get(key).filter(|value| !is_unset(value))
    }

    /// Builds an invalid-value error for `key`.
    pub(crate) fn invalid(&self, key: &str, reason: impl Into<String>) -> DriverError {
        DriverError::InvalidValue {
            driver: self.driver,
            key: format!("{}{key}", self.prefix),
            why: reason.into(),
        }
    }

    /// Reads a string. Numbers and booleans are converted to strings.
    pub(crate) fn text(&self, key: &str) -> Result<Option<String>, DriverError> {
        self.value(key).map(|value| self.as_string(key, value)).transpose()
    }

    /// Reads a string. An empty one counts as unset.
    pub(crate) fn non_empty(&self, key: &str) -> Result<Option<String>, DriverError> {
        Ok(self.text(key)?.filter(|text| !text.is_empty()))
    }

    /// Reads a required, non-empty string.
    pub(crate) fn required(&self, key: &str) -> Result<String, DriverError> {
        self.non_empty(key)?.ok_or_else(|| DriverError::MissingKey {
            driver: self.driver,
            key: format!("{}{key}", self.prefix),
        })
    }

    /// Reads a list of strings. A single string is treated as a one-element list.
    pub(crate) fn strings(&self, key: &str) -> Result<Vec<String>, DriverError> {
        match self.value(key) {
            None => Ok(Vec::new()),
            Some(Value::Array(items)) => {
                items.iter().map(|item| self.as_string(key, item)).collect()
            }
            Some(single) => Ok(vec![self.as_string(key, single)?]),
        }
    }

    /// Reads a boolean that defaults to `false`.
    pub(crate) fn flag(&self, key: &str) -> Result<bool, DriverError> {
        match self.value(key) {
            None => Ok(false),
            Some(Value::Bool(flag)) => Ok(*flag),
            Some(Value::String(text)) if matches!(text.as_str(), "true" | "1") => Ok(true),
            Some(Value::String(text)) if matches!(text.as_str(), "false" | "0") => Ok(false),
            Some(_) => Err(self.invalid(key, "must be true or false")),
        }
    }

    pub(crate) fn integer(&self, key: &str) -> Result<Option<i64>, DriverError> {
        let parsed = match self.value(key) {
            None => return Ok(None),
            Some(Value::Number(number)) => number.as_i64(),
            Some(Value::String(text)) => text.trim().parse().ok(),
            Some(_) => None,
        };
        parsed.map(Some).ok_or_else(|| self.invalid(key, "must be a whole number"))
    }

    /// Reads a non-negative integer.
    pub(crate) fn unsigned(&self, key: &str) -> Result<Option<u64>, DriverError> {
        self.integer(key)?
            .map(|number| {
                u64::try_from(number).map_err(|_| self.invalid(key, "must not be negative"))
            })
            .transpose()
    }

    /// Reads a duration in milliseconds. Accepts Go syntax, such as `1m30s`, or an integer
    /// number of nanoseconds.
    pub(crate) fn duration_ms(&self, key: &str) -> Result<Option<u64>, DriverError> {
        let Some(text) = self.text(key)? else { return Ok(None) };
        if let Ok(nanos) = text.parse::<u64>() {
            return Ok(Some(nanos / 1_000_000));
        }
        if let Ok(Ok(nanos)) = stead_model::duration::parse(&text).map(|it| u64::try_from(it.0)) {
            return Ok(Some(nanos / 1_000_000));
        }
        // Earlier releases also accepted any float with one unit, such as `1e3s`.
        let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
        let seconds = match &text[digits.len()..] {
            "ms" => 1e-3,
            "s" => 1.0,
            "m" => 60.0,
            "h" => 3600.0,
            _ => return Err(self.invalid(key, "must be a duration such as 10s")),
        };
        let number: f64 =
            digits.parse().map_err(|_| self.invalid(key, "must be a duration such as 10s"))?;
        let duration = std::time::Duration::try_from_secs_f64(number * seconds)
            .map_err(|_| self.invalid(key, "is out of range"))?;
        Ok(Some(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)))
    }

    /// Reads a string map, written as one or more blocks or as an object.
    pub(crate) fn string_map(&self, key: &str) -> Result<BTreeMap<String, String>, DriverError> {
        let mut string_map = BTreeMap::new();
        for map in self.maps(key)? {
            for (name, value) in map {
                string_map.insert(name.clone(), self.as_string(key, value)?);
            }
        }
        Ok(string_map)
    }

    /// Reads the nested blocks named `key` and checks each against `schema`.
    pub(crate) fn blocks(&self, key: &str, schema: &Schema) -> Result<Vec<Keys<'a>>, DriverError> {
        self.maps(key)?
            .into_iter()
            .map(|map| Keys::check_with_prefix(schema, map, format!("{}{key}.", self.prefix)))
            .collect()
    }

    fn maps(&self, key: &str) -> Result<Vec<&'a Map<String, Value>>, DriverError> {
        match self.value(key) {
            None => Ok(Vec::new()),
            Some(Value::Object(map)) => Ok(vec![map]),
            Some(Value::Array(items)) => items
                .iter()
                .map(|item| item.as_object().ok_or_else(|| self.invalid(key, "must be a block")))
                .collect(),
            Some(_) => Err(self.invalid(key, "must be a block")),
        }
    }

    fn as_string(&self, key: &str, value: &Value) -> Result<String, DriverError> {
        match value {
            Value::String(text) if text.contains('\0') => {
                Err(self.invalid(key, "must not contain a NUL byte"))
            }
            Value::String(text) => Ok(text.clone()),
            Value::Number(number) => Ok(number.to_string()),
            Value::Bool(flag) => Ok(flag.to_string()),
            Value::Null | Value::Array(_) | Value::Object(_) => {
                Err(self.invalid(key, "must be a string"))
            }
        }
    }
}

/// As in Nomad, a null or empty-list value counts as unset.
fn is_unset(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Array(items) => items.is_empty(),
        Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Object(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const SCHEMA: Schema = Schema {
        driver: "raw_exec",
        known: &["command", "args", "pids", "labels", "mount", "init"],
        unsupported: &[("gone", "it was removed")],
    };
    const MOUNT: Schema = Schema { driver: "raw_exec", known: &["target"], unsupported: &[] };

    fn map(value: &Value) -> Map<String, Value> {
        value.as_object().unwrap().clone()
    }

    #[test]
    fn unknown_key_error_lists_known_keys() {
        let map = map(&json!({"command": "x", "comand": "y"}));
        let error = Keys::check(&SCHEMA, &map).unwrap_err();
        assert_eq!(
            error.to_string(),
            "driver `raw_exec`: unknown config key `comand`; known keys: command, args, pids, \
             labels, mount, init"
        );
    }

    #[test]
    fn unsupported_key_error_gives_the_reason() {
        let map = map(&json!({"gone": 1}));
        assert_eq!(
            Keys::check(&SCHEMA, &map).unwrap_err().to_string(),
            "driver `raw_exec`: config key `gone` is not supported: it was removed"
        );
    }

    #[test]
    fn blocks_and_objects_are_equivalent() {
        for labels in [json!({"a": "b", "n": 1}), json!([{"a": "b"}, {"n": "1"}])] {
            let map = map(&json!({ "labels": labels }));
            let string_map = Keys::check(&SCHEMA, &map).unwrap().string_map("labels").unwrap();
            assert_eq!(string_map.get("a").map(String::as_str), Some("b"));
            assert_eq!(string_map.get("n").map(String::as_str), Some("1"));
        }
        let map = map(&json!({"mount": [{"target": "/x", "tarjet": 1}]}));
        let error = Keys::check(&SCHEMA, &map).unwrap().blocks("mount", &MOUNT).unwrap_err();
        assert!(error.to_string().contains("`mount.tarjet`"), "{error}");
    }

    #[test]
    fn numbers_and_booleans_may_be_strings() {
        let map = map(&json!({"pids": "12", "init": "true", "args": ["-p", 80]}));
        let keys = Keys::check(&SCHEMA, &map).unwrap();
        assert_eq!(keys.unsigned("pids").unwrap(), Some(12));
        assert!(keys.flag("init").unwrap());
        assert_eq!(keys.strings("args").unwrap(), ["-p", "80"]);
        assert!(keys.required("command").is_err());
    }
}

//! Reads the blocks of a policy from JSON. A block is an object or a list of objects, nested under
//! its label if it has one. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::fmt::Display;

use serde_json::{Map, Value};
use stead_model::{Nanos, duration};
use stead_sys::sort::CollectMap as _;
use stead_sys::text::excerpt;

const MAX_LABEL_CHARS: usize = 128;
const MAX_DURATION: Nanos = Nanos::from_secs(366 * 24 * 3600);
/// Maximum number of unknown keys that one block reports.
const MAX_UNKNOWN_KEYS: usize = 8;

/// A block whose keys are removed as they are read.
#[derive(Debug)]
pub(super) struct Block<'a> {
    /// The enclosing blocks and this one, such as `check "cpu": `.
    location: String,
    fields: BTreeMap<&'a str, &'a Value>,
}

impl<'a> Block<'a> {
    pub(super) fn new(location: String, object: Option<&'a Map<String, Value>>) -> Self {
        // By convention, `//` is a comment in JSON.
        let fields = object.into_iter().flatten().filter(|(key, it)| !it.is_null() && *key != "//");
        Self { location, fields: fields.map(|(key, value)| (key.as_str(), value)).collect() }
    }

    /// Prefixes `text` with the location.
    pub(super) fn error(&self, text: impl Display) -> String {
        format!("{}{text}", self.location)
    }

    pub(super) fn invalid(&self, key: &str, value: &str, expected: &str) -> String {
        self.error(format_args!("invalid {key} `{}`: expected {expected}", excerpt(value)))
    }

    pub(super) fn missing(&self, key: &str) -> String {
        self.error(format_args!("`{key}` is required"))
    }

    /// Reads a string, number or boolean. An empty string counts as unset.
    pub(super) fn text(&mut self, key: &str) -> Result<Option<String>, String> {
        let Some(value) = self.fields.remove(key) else { return Ok(None) };
        let text = scalar(value);
        let text = text.ok_or_else(|| self.invalid(key, &value.to_string(), "a single value"))?;
        Ok(Some(text).filter(|text| !text.is_empty()))
    }

    pub(super) fn parse<T>(
        &mut self,
        key: &str,
        expected: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, String> {
        let text = self.text(key)?;
        text.map(|it| parse(it.trim()).ok_or_else(|| self.invalid(key, &it, expected))).transpose()
    }

    pub(super) fn number(&mut self, key: &str) -> Result<Option<f64>, String> {
        let finite = |text: &str| text.parse::<f64>().ok().filter(|number| number.is_finite());
        self.parse(key, "a number such as 70 or 0.5", finite)
    }

    pub(super) fn count(&mut self, key: &str) -> Result<Option<i64>, String> {
        self.parse(key, "a whole number of 0 or more", |it| it.parse().ok().filter(|n| *n >= 0))
    }

    pub(super) fn flag(&mut self, key: &str) -> Result<Option<bool>, String> {
        self.parse(key, "true or false", |text| text.to_ascii_lowercase().parse().ok())
    }

    pub(super) fn duration(&mut self, key: &str) -> Result<Option<Nanos>, String> {
        self.parse(key, "a duration such as 30s or 5m, of at most a year", parse_duration)
    }

    /// Reads a block without a label, which may occur once.
    pub(super) fn block(&mut self, key: &str) -> Result<Option<Self>, String> {
        let Some(value) = self.fields.remove(key) else { return Ok(None) };
        match objects(value).as_deref() {
            Some([]) => Ok(None),
            Some([only]) => Ok(Some(Self::new(format!("{}{key}: ", self.location), Some(*only)))),
            Some(_) | None => Err(self.error(format_args!("expected one `{key} {{ … }}` block"))),
        }
    }

    /// Reads the blocks of a type that has a label.
    pub(super) fn labelled(&mut self, key: &str) -> Result<Vec<(&'a str, Self)>, String> {
        let Some(value) = self.fields.remove(key) else { return Ok(Vec::new()) };
        let expected = || self.error(format_args!("expected `{key} \"<name>\" {{ … }}`"));
        let mut blocks = Vec::new();
        for labels in objects(value).ok_or_else(expected)? {
            if labels.is_empty() {
                return Err(expected());
            }
            for (label, bodies) in labels.iter().filter(|(label, _)| *label != "//") {
                if !(1..=MAX_LABEL_CHARS).contains(&label.chars().count()) {
                    return Err(self.invalid(key, label, "a name of 1 to 128 characters"));
                }
                let location = format!("{}{key} \"{}\": ", self.location, excerpt(label));
                let mut bodies = objects(bodies).ok_or_else(expected)?.into_iter();
                // JSON writers may turn an empty body into an empty list.
                for body in [bodies.next()].into_iter().chain(bodies.map(Some)) {
                    blocks.push((label.as_str(), Self::new(location.clone(), body)));
                }
            }
        }
        Ok(blocks)
    }

    /// Reads a block that has a label and may occur once.
    pub(super) fn one_labelled(&mut self, key: &str) -> Result<Option<(&'a str, Self)>, String> {
        let mut blocks = self.labelled(key)?;
        if blocks.len() > 1 {
            return Err(self.error(format_args!("only one `{key}` block is allowed")));
        }
        Ok(blocks.pop())
    }

    /// Returns the remaining values as strings. A list becomes `a,b`, and a map `k=v,l=w`.
    pub(super) fn strings(&mut self) -> BTreeMap<String, String> {
        let fields = std::mem::take(&mut self.fields).into_iter();
        fields.map(|(key, value)| (key.to_owned(), flatten(value))).collect_map()
    }

    /// Returns a warning for each key that was not read.
    pub(super) fn unknown_keys(&self) -> impl Iterator<Item = String> {
        let keys = self.fields.keys().take(MAX_UNKNOWN_KEYS);
        keys.map(|key| self.error(format_args!("unknown key `{}` is ignored", excerpt(key))))
    }
}

pub(super) fn parse_duration(text: &str) -> Option<Nanos> {
    duration::parse(text).ok().filter(|it| (Nanos::ZERO..=MAX_DURATION).contains(it))
}

fn objects(value: &Value) -> Option<Vec<&Map<String, Value>>> {
    match value {
        Value::Null => Some(Vec::new()),
        Value::Object(object) => Some(vec![object]),
        Value::Array(items) => items.iter().map(Value::as_object).collect(),
        Value::Bool(_) | Value::Number(_) | Value::String(_) => None,
    }
}

fn scalar(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        // `Display` prints 2.0 as `2`.
        Value::Number(number) if number.is_f64() => number.as_f64().map(|it| it.to_string()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

fn flatten(value: &Value) -> String {
    let parts: Vec<String> = match value {
        Value::Array(items) => items.iter().map(flatten).collect(),
        Value::Object(map) => {
            map.iter().map(|(key, it)| format!("{key}={}", flatten(it))).collect()
        }
        other => return scalar(other).unwrap_or_default(),
    };
    parts.join(",")
}

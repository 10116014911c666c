//! The `filters` parameter of lists and events. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde::Deserialize;
use stead_model::regexp::{self, Pattern};

use crate::error::ApiError;
use crate::query::Query;

/// Maximum number of values in the filters of one request.
const MAX_VALUES: usize = 64;
/// Maximum size of a compiled name pattern.
const MAX_PATTERN_BYTES: usize = 64 << 10;
/// Maximum cost of compiling a name pattern. A costlier one is matched as plain text.
const MAX_PATTERN_COST: usize = 20_000;

/// Clients send either form.
#[derive(Deserialize)]
#[serde(untagged)]
enum Values {
    List(Vec<String>),
    Set(BTreeMap<String, bool>),
}

/// Filters by name. An item must pass all filters, and one value of each.
#[derive(Debug, Clone, Default)]
pub(crate) struct Filters {
    values: BTreeMap<String, Vec<String>>,
    /// The values of `name` that are valid regular expressions.
    names: Vec<Pattern>,
}

impl Filters {
    /// Parses the parameter, and rejects filters that are not in the space-separated `known`.
    pub(crate) fn parse(query: &Query, known: &str) -> Result<Self, ApiError> {
        let text = Some(query.text("filters")).filter(|text| !text.is_empty()).unwrap_or("null");
        let parsed: Option<BTreeMap<String, Values>> = stead_sys::json::from_str(text)
            .map_err(|error| ApiError::Invalid(format!("invalid filter: {error}")))?;
        let mut values = BTreeMap::new();
        for (name, given) in parsed.unwrap_or_default() {
            if !known.split(' ').any(|known| known == name) {
                return Err(ApiError::Invalid(format!("invalid filter '{name}'")));
            }
            let given = match given {
                Values::List(list) => list,
                Values::Set(set) => set.into_keys().collect(),
            };
            values.insert(name, given);
        }
        if values.values().map(Vec::len).sum::<usize>() > MAX_VALUES {
            return Err(ApiError::Invalid(format!(
                "invalid filter: more than {MAX_VALUES} values"
            )));
        }
        let names = values.get("name").into_iter().flatten();
        let names = names.filter(|text| regexp::parse_cost(text) <= MAX_PATTERN_COST);
        let names = names.filter_map(|text| Pattern::new(text, MAX_PATTERN_BYTES).ok()).collect();
        Ok(Self { values, names })
    }

    pub(crate) fn values(&self, name: &str) -> &[String] {
        self.values.get(name).map_or(&[], Vec::as_slice)
    }

    /// Returns whether the filter is absent, or one of its values satisfies `accepts`.
    pub(crate) fn any(&self, name: &str, accepts: impl Fn(&str) -> bool) -> bool {
        let values = self.values(name);
        values.is_empty() || values.iter().any(|value| accepts(value))
    }

    /// Returns whether the filter is absent or lists `actual`.
    pub(crate) fn allows(&self, name: &str, actual: &str) -> bool {
        self.any(name, |value| value == actual)
    }

    pub(crate) fn allows_name(&self, name: &str) -> bool {
        self.any("name", |value| name.contains(value))
            || self.names.iter().any(|pattern| pattern.regex().is_match(name))
    }

    /// Unlike other filters, all values of `label` must match.
    pub(crate) fn allows_labels(&self, labels: &BTreeMap<String, String>) -> bool {
        self.values("label").iter().all(|wanted| match wanted.split_once('=') {
            Some((key, value)) => labels.get(key).is_some_and(|actual| actual == value),
            None => labels.contains_key(wanted),
        })
    }
}

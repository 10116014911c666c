//! The secrets that one rendering had access to, so that they stay out of task events and reach the
//! task's environment unchanged.

use std::collections::BTreeSet;

use serde_json::Value;
use stead_model::vault;
use stead_sys::sort::Order as _;
use stead_template::{DataResult, DataSource as _, Dependencies, Dependency, ExternalData};

use super::external_cache;
use super::render::RenderContext;
use crate::dry_run::{Found, Lookup};
use crate::mask;
use crate::upstream::WatchResult;

/// The name and the value of a secret.
type Item = (String, String);

/// Secret values, longest first. Not `Debug`, so that it cannot be logged.
pub(crate) struct Secrets(Vec<String>);

impl Secrets {
    /// Collects the task's credentials and the values of the variables, keys and secrets in `reads`.
    /// They are then also masked in all other messages about the task.
    pub(super) fn new(reads: &Dependencies, context: &RenderContext<'_>) -> Self {
        let credentials = context.credentials.items();
        let mut items: Vec<Item> =
            credentials.map(|it| (it.0.to_owned(), it.1.to_owned())).collect();
        for (dependency, _) in reads.iter() {
            if let Dependency::Variable(path) = dependency
                && let DataResult::Known(Some(variable)) = context.source.variable(path)
            {
                items.extend(variable.items.0);
            }
        }
        let queries: BTreeSet<_> = reads.external().map(|(read, _)| &read.query).collect();
        for data in
            queries.into_iter().filter_map(|query| context.source.cache.external.data(query))
        {
            add_external(data, &mut items);
        }
        items.retain(|it| it.1 != context.alloc.namespace && it.1 != context.source.region);
        mask::add(&context.alloc.id, context.task, items.iter().map(|it| (&*it.0, &*it.1)));
        Self::of(items)
    }

    /// Collects the values that a dry run has read.
    pub(crate) fn of_dry_run(results: &[(Lookup, Found)]) -> Self {
        let mut items = Vec::new();
        for (_, found) in results {
            match found.clone() {
                Found::Native(result) => {
                    if let WatchResult::Variable(Some(variable)) = &*result {
                        items.extend(variable.items.0.clone());
                    }
                }
                Found::Consul(keys) => add_external(&ExternalData::Consul(*keys), &mut items),
                Found::Vault(secret) => add_external(&ExternalData::Vault(secret), &mut items),
                Found::Refused(_) => {}
            }
        }
        Self::of(items)
    }

    fn of(items: Vec<Item>) -> Self {
        let mut values: Vec<String> = items.into_iter().map(|(_, value)| value).collect();
        values.order_by_key(|value| std::cmp::Reverse(value.len()));
        Self(values)
    }

    /// Returns the secrets in `text` that are not part of the template's `source`.
    pub(super) fn inserted_in(&self, text: &str, source: &str) -> Vec<&str> {
        self.not_in(text, source).filter(|value| text.contains(value.trim())).collect()
    }

    /// Replaces the secrets in a message about the template `source`.
    pub(crate) fn redact(&self, message: &str, source: &str) -> String {
        mask::values(message, self.not_in(message, source))
    }

    /// Returns the secrets to search for in `text`: those that are not part of `source`.
    fn not_in<'a>(&'a self, text: &str, source: &str) -> impl Iterator<Item = &'a str> {
        // Bounds the work for a template that reads very many items.
        let searches = (1 << 30) / (text.len() + source.len() + 1);
        self.0
            .iter()
            .map(String::as_str)
            .take(searches)
            .filter(move |value| !source.contains(value))
    }
}

/// Adds the values of keys, or the strings of a secret.
fn add_external(data: &ExternalData, items: &mut Vec<Item>) {
    let pairs = external_cache::pairs(data).iter();
    items.extend(pairs.map(|it| (it.key.clone(), String::from_utf8_lossy(&it.value).into_owned())));
    let ExternalData::Vault(vault::Response::Secret(Some(secret))) = data else { return };
    items.extend(secret.auth.iter().map(|auth| ("token".to_owned(), auth.client_token.clone())));
    let mut pending: Vec<(&String, &Value)> = secret.data.iter().collect();
    while let Some((name, value)) = pending.pop() {
        match value {
            Value::String(text) => items.push((name.clone(), text.clone())),
            Value::Number(number) => items.push((name.clone(), number.to_string())),
            Value::Array(list) => pending.extend(list.iter().map(|value| (name, value))),
            Value::Object(entries) => pending.extend(entries),
            Value::Null | Value::Bool(_) => {}
        }
    }
}

//! The secrets that one rendering had access to, so that they stay out of task events and reach the
//! task's environment unchanged.

use std::collections::BTreeSet;

use serde_json::Value;
use stead_model::vault;
use stead_template::{DataResult, DataSource as _, Dependencies, Dependency, ExternalData};

use super::external_cache;
use super::render::RenderContext;
use crate::dry_run::{Found, Lookup};
use crate::upstream::WatchResult;

/// Minimum length of a secret that is redacted, in bytes. A shorter one matches by chance.
const MIN_REDACTED_BYTES: usize = 4;

/// Secret values, longest first. Not `Debug`, so that it cannot be logged.
pub(crate) struct Secrets(Vec<String>);

impl Secrets {
    /// Collects the task's credentials and the values of the variables, keys and secrets in `reads`.
    pub(super) fn new(reads: &Dependencies, context: &RenderContext<'_>) -> Self {
        let credentials = context.credentials.secrets.values();
        let mut values: Vec<String> =
            credentials.chain(context.credentials.tokens.values()).cloned().collect();
        for (dependency, _) in reads.iter() {
            if let Dependency::Variable(path) = dependency
                && let DataResult::Known(Some(variable)) = context.source.variable(path)
            {
                values.extend(variable.items.0.into_values());
            }
        }
        let queries: BTreeSet<_> = reads.external().map(|(read, _)| &read.query).collect();
        for data in
            queries.into_iter().filter_map(|query| context.source.cache.external.data(query))
        {
            add_external(data, &mut values);
        }
        values.retain(|value| value != &context.alloc.namespace && value != context.source.region);
        values.sort_by_key(|value| std::cmp::Reverse(value.len()));
        Self(values)
    }

    /// Collects the values that a dry run has read, also in the form in which errors quote them.
    pub(crate) fn of_dry_run(results: &[(Lookup, Found)]) -> Self {
        let mut values: Vec<String> = Vec::new();
        for (_, found) in results {
            match found.clone() {
                Found::Native(result) => {
                    if let WatchResult::Variable(Some(variable)) = &*result {
                        values.extend(variable.items.0.values().cloned());
                    }
                }
                Found::Consul(keys) => add_external(&ExternalData::Consul(*keys), &mut values),
                Found::Vault(secret) => add_external(&ExternalData::Vault(secret), &mut values),
                Found::Refused(_) => {}
            }
        }
        let quote = |value: &String| value.trim().escape_debug().to_string().replace("\\'", "'");
        let mut quoted: Vec<String> = values.iter().map(quote).collect();
        values.append(&mut quoted);
        values.sort_by_key(|value| std::cmp::Reverse(value.len()));
        Self(values)
    }

    /// Returns the secrets in `text` that are not part of the template's `source`.
    pub(super) fn inserted_in(&self, text: &str, source: &str) -> Vec<&str> {
        // Bounds the work for a template that reads very many items.
        let searches = (1 << 30) / (text.len() + source.len() + 1);
        let values = self.0.iter().map(String::as_str).take(searches);
        values.filter(|value| text.contains(value.trim()) && !source.contains(value)).collect()
    }

    /// Replaces the secrets in a message about the template `source`.
    pub(crate) fn redact(&self, message: &str, source: &str) -> String {
        let found = self.inserted_in(message, source).into_iter().map(str::trim);
        let found = found.filter(|value| value.len() >= MIN_REDACTED_BYTES);
        found.fold(message.to_owned(), |message, value| message.replace(value, "<redacted>"))
    }
}

/// Adds the values of keys, or the strings of a secret.
fn add_external(data: &ExternalData, values: &mut Vec<String>) {
    let pairs = external_cache::pairs(data).iter();
    values.extend(pairs.map(|pair| String::from_utf8_lossy(&pair.value).into_owned()));
    let ExternalData::Vault(vault::Response::Secret(Some(secret))) = data else { return };
    values.extend(secret.auth.iter().map(|auth| auth.client_token.clone()));
    let mut pending: Vec<&Value> = secret.data.values().collect();
    while let Some(value) = pending.pop() {
        match value {
            Value::String(text) => values.push(text.clone()),
            Value::Number(number) => values.push(number.to_string()),
            Value::Array(items) => pending.extend(items),
            Value::Object(entries) => pending.extend(entries.values()),
            Value::Null | Value::Bool(_) => {}
        }
    }
}

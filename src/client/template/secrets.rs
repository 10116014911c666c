//! The secrets that one rendering had access to, so that they stay out of task events and reach the
//! task's environment unchanged.

use stead_template::{DataResult, DataSource as _, Dependencies, Dependency};

use super::render::RenderContext;

/// Minimum length of a secret that is redacted, in bytes. A shorter one matches by chance.
const MIN_REDACTED_BYTES: usize = 4;

/// Secret values, longest first. Not `Debug`, so that it cannot be logged.
pub(super) struct Secrets(Vec<String>);

impl Secrets {
    /// Collects the task's credentials and the items of the variables in `reads`.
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
        values.retain(|value| value != &context.alloc.namespace && value != context.source.region);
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
    pub(super) fn redact(&self, message: &str, source: &str) -> String {
        let found = self.inserted_in(message, source).into_iter().map(str::trim);
        let found = found.filter(|value| value.len() >= MIN_REDACTED_BYTES);
        found.fold(message.to_owned(), |message, value| message.replace(value, "<redacted>"))
    }
}

//! Reads a block in which an invalid value is only a warning, because 0.1.0 accepted any value there.
//! Pure: no I/O, clock or randomness.

use serde_json::Value;
use stead_model::Nanos;

use super::settings::Settings;

/// The settings below a top-level block.
pub(super) struct Block<'a> {
    pub name: &'static str,
    pub settings: &'a Settings,
    pub warnings: &'a mut Vec<String>,
}

impl Block<'_> {
    pub(super) fn warn(&mut self, name: &str, reason: &str) {
        self.warnings
            .push(self.settings.invalid(&format!("{}.{name}", self.name), reason).to_string());
    }

    /// Returns the value as `parse` reads it, or `None` if it is unset or invalid.
    pub(super) fn read<T>(
        &mut self,
        name: &str,
        expected: &str,
        parse: impl FnOnce(&Settings, &str) -> Option<T>,
    ) -> Option<T> {
        let path = format!("{}.{name}", self.name);
        self.settings.get(&path)?;
        let value = parse(self.settings, &path);
        if value.is_none() {
            self.warn(name, &format!("expected {expected}; the setting is ignored"));
        }
        value
    }

    pub(super) fn text(&mut self, name: &str) -> Option<String> {
        self.read(name, "text", Settings::text).filter(|text| !text.is_empty())
    }

    pub(super) fn flag(&mut self, name: &str) -> Option<bool> {
        self.read(name, "true or false", |settings, path| match settings.text(path)?.as_str() {
            "true" | "1" => Some(true),
            "false" | "0" => Some(false),
            _ => None,
        })
    }

    pub(super) fn duration(&mut self, name: &str) -> Option<Nanos> {
        self.read(name, "a duration such as 30s", |settings, path| settings.duration(path).ok()?)
    }

    pub(super) fn list(&mut self, name: &str) -> Vec<String> {
        let list = self.read(name, "a list of strings", |settings, path| {
            let is_valid = settings.get(path)?.as_array()?.iter().all(Value::is_string);
            is_valid.then(|| settings.list(path))
        });
        list.unwrap_or_default()
    }
}

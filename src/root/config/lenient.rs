//! Reads the settings that 0.1.0 accepted without effect.
//!
//! A configuration that 0.1.0 accepted must still start, so an invalid value is only a warning. A
//! setting that could stop working jobs also needs `safe_defaults`.
//!
//! Pure: no I/O, clock or randomness.

use std::ops::RangeInclusive;

use serde_json::Value;
use stead_model::Nanos;

use super::settings::Settings;
use super::{Config, Options, ProcessConfig, process, task_limits};

/// Adds these settings to a configuration whose roles are resolved.
pub(super) fn resolve(config: &mut Config, settings: &Settings, options: &Options) {
    let safe_defaults = config.safe_defaults;
    let s = &mut Lenient { settings, safe_defaults, warnings: &mut config.warnings };
    config.process = ProcessConfig::resolve(s, options);
    config.tracked_versions = process::tracked_versions(s).unwrap_or(config.tracked_versions);
    if let Some(client) = &mut config.client {
        task_limits::resolve(client, s);
        super::plugin_settings::resolve(s, &mut client.drivers.hidden);
        super::template::resolve(&mut client.node, s);
    }
    let origin = http::header::ACCESS_CONTROL_ALLOW_ORIGIN;
    if config.acl.is_none() && config.process.response_headers.contains_key(origin) {
        let reason = "the allowed web sites can use the API without a token; hint: enable ACLs";
        s.warn("http_api_response_headers", reason);
    }
}

/// Settings, and the warnings about them.
pub(super) struct Lenient<'a> {
    pub(super) settings: &'a Settings,
    pub(super) safe_defaults: bool,
    pub(super) warnings: &'a mut Vec<String>,
}

impl Lenient<'_> {
    pub(super) fn warn(&mut self, path: &str, reason: &str) {
        self.warnings.push(self.settings.invalid(path, reason).to_string());
    }

    /// Converts the setting at `path`. Warns and returns `None` if it is not as `expected`.
    pub(super) fn read<T>(
        &mut self,
        path: &str,
        expected: &str,
        convert: impl FnOnce(&Value) -> Option<T>,
    ) -> Option<T> {
        let value = self.settings.nested(path).filter(|value| value != "")?;
        let converted = convert(&value);
        if converted.is_none() {
            self.warn(path, &format!("expected {expected}; the setting is ignored"));
        }
        converted
    }

    /// Returns `value` if `safe_defaults` is on. Otherwise warns that it has no effect.
    pub(super) fn if_safe_defaults<T>(&mut self, path: &str, value: Option<T>) -> Option<T> {
        if value.is_some() && !self.safe_defaults {
            self.warn(path, "has no effect, as in 0.1.0; hint: set `safe_defaults = true`");
        }
        value.filter(|_| self.safe_defaults)
    }
}

/// Converts a boolean in any spelling that HCL 1 accepts.
pub(super) fn flag(value: &Value) -> Option<bool> {
    match text(value)?.to_lowercase().as_str() {
        "true" | "1" => Some(true),
        "false" | "0" => Some(false),
        _ => None,
    }
}

pub(super) fn number<T: std::str::FromStr>(value: &Value) -> Option<T> {
    text(value)?.parse().ok()
}

/// Parses a number, or a range such as `10-15`.
pub(super) fn range<T: std::str::FromStr + Ord>(text: &str) -> Option<RangeInclusive<T>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    Some(first.trim().parse().ok()?..=last.trim().parse().ok()?).filter(|it| !it.is_empty())
}

/// Converts a non-negative duration, or a number of seconds.
pub(super) fn duration(value: &Value) -> Option<Nanos> {
    let read = match value.as_str() {
        Some(text) => stead_api::duration::parse(text).ok(),
        None => value.as_i64().map(Nanos::from_secs),
    };
    read.filter(|duration| *duration >= Nanos::ZERO)
}

pub(super) fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

//! Resolves the `ui` block. Pure: no I/O, clock or randomness.

use serde_json::Value;

use super::settings::Settings;

/// A longer label is cut.
const MAX_LABEL_CHARS: usize = 64;

/// Settings of the web UI.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct UiConfig {
    /// Whether the HTTP listeners serve the UI.
    pub enabled: bool,
    /// Text next to the logo. Empty for none.
    pub label: String,
}

impl UiConfig {
    /// A value of the wrong type is only a warning, because 0.1.0 accepted any value in the block.
    pub(super) fn resolve(settings: &Settings, warnings: &mut Vec<String>) -> Self {
        let mut warn = |path: &str, reason: &str| {
            warnings.push(settings.invalid(path, reason).to_string());
        };
        let enabled = match settings.text("ui.enabled").as_deref() {
            Some("true" | "1") => true,
            Some("false" | "0") => false,
            None if settings.get("ui.enabled").is_none() => true,
            Some(_) | None => {
                warn("ui.enabled", "expected true or false; the web UI is disabled");
                false
            }
        };
        if matches!(settings.get("ui.label.text"), Some(Value::Array(_) | Value::Object(_))) {
            warn("ui.label.text", "expected text; the label is ignored");
        }
        let label = settings.text("ui.label.text").unwrap_or_default();
        Self { enabled, label: label.trim().chars().take(MAX_LABEL_CHARS).collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::resolved;

    #[test]
    fn the_block_is_read_in_both_syntaxes() {
        assert!(resolved("").unwrap().ui.enabled);
        for text in [
            "ui {\n enabled = false\n label {\n text = \"Lab\"\n }\n}",
            r#"{"ui": [{"enabled": "false", "label": [{"text": "Lab"}]}]}"#,
        ] {
            let config = resolved(text).unwrap();
            assert_eq!((config.ui.enabled, config.ui.label.as_str()), (false, "Lab"), "{text}");
            assert!(config.warnings.iter().all(|warning| !warning.contains("`ui")), "{text}");
        }
    }

    #[test]
    fn other_keys_and_wrong_types_are_warnings() {
        for (text, key, is_enabled) in [
            ("ui {\n label {\n text_color = \"red\"\n }\n}", "ui.label.text_color", true),
            ("ui {\n label {\n text = [1]\n }\n}", "ui.label.text", true),
            ("ui {\n label = \"a\"\n}", "ui.label", true),
            ("ui {\n enabled = \"off\"\n}", "ui.enabled", false),
        ] {
            let config = resolved(text).unwrap();
            assert_eq!(config.ui.enabled, is_enabled, "{text}");
            let is_reported = |it: &String| it.starts_with("agent.hcl:") && it.contains(key);
            assert!(config.warnings.iter().any(is_reported), "{text}: {:?}", config.warnings);
        }
    }
}

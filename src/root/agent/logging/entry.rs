//! Converts a line of the agent's log to Nomad's text format. Pure: no I/O, clock or randomness.

use std::fmt::Write as _;

use serde_json::{Map, Value};
use stead_sys::text;
use tracing::Level;

stead_api_client::views! { "snake_case"
    struct Line { timestamp: String, target: String, fields: Map<String, Value>, span: Value }
}

/// One log line, without colors.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Entry {
    time: String,
    pub(super) level: Level,
    /// The spans, module, message and fields.
    pub(super) message: String,
}

impl Entry {
    /// Splits a line in the text or JSON format of stderr.
    pub(super) fn parse(level: Level, line: &str) -> Self {
        if let Ok(json) = stead_sys::json::from_str::<Line>(line) {
            return Self { level, message: json_message(&json), time: json.timestamp };
        }
        let plain = without_colors(line.trim_end());
        let (time, rest) = plain.split_once(' ').unwrap_or_default();
        let (_, message) = rest.trim_start().split_once(' ').unwrap_or_default();
        Self { time: time.to_owned(), level, message: message.to_owned() }
    }

    /// Returns the line with Nomad's level marker, such as `[DEBUG]`.
    pub(super) fn line(&self) -> String {
        format!("{} {:<7} {}\n", self.time, format!("[{}]", self.level), self.message)
    }
}

fn json_message(json: &Line) -> String {
    let message = json.fields.get("message").and_then(Value::as_str).unwrap_or_default();
    let mut line = format!("{}: {message}", json.target);
    let fields = json.fields.iter().chain(json.span.as_object().into_iter().flatten());
    for (name, value) in fields.filter(|(name, _)| *name != "message") {
        // Writing to a `String` cannot fail.
        write!(line, " {name}={value}").unwrap_or_default();
    }
    text::escape_controls(&line, &[]).into_owned()
}

fn without_colors(line: &str) -> String {
    let mut parts = line.split('\u{1b}');
    let first = parts.next().unwrap_or_default();
    let rest = parts.map(|part| part.split_once('m').map_or(part, |(_, text)| text));
    std::iter::once(first).chain(rest).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_format_gets_a_level_marker() {
        let json = r#"{"timestamp":"T","fields":{"message":"up","n":1},"target":"stead"}"#;
        let colored = "\u{1b}[2mT\u{1b}[0m \u{1b}[32m INFO\u{1b}[0m stead: up n=1\n";
        for line in ["T  INFO stead: up n=1\n", colored, json] {
            assert_eq!(Entry::parse(Level::INFO, line).line(), "T [INFO]  stead: up n=1\n");
        }
        let forged = r#"{"timestamp":"T","fields":{"message":"a\nb"},"target":"stead"}"#;
        assert_eq!(Entry::parse(Level::DEBUG, forged).line(), "T [DEBUG] stead: a\\u000ab\n");
    }
}

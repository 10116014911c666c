//! Regular expressions of bounded size that can be compared and serialized.
//!
//! Pure: no I/O, clock or randomness.

use regex::{Regex, RegexBuilder};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Limit of the compiled program, and of the cache that each thread builds while matching.
const MAX_COMPILED_BYTES: usize = 256 << 10;

/// A compiled regular expression. Its JSON form is the source text.
#[derive(Debug, Clone)]
pub struct Pattern(Regex);

impl Pattern {
    /// Compiles `source`, in which `\d`, `\w`, `\s` and `\b` are ASCII classes, as in Go.
    pub fn new(source: &str) -> Result<Self, String> {
        RegexBuilder::new(&with_ascii_classes(source))
            .size_limit(MAX_COMPILED_BYTES)
            .dfa_size_limit(MAX_COMPILED_BYTES)
            .build()
            .map(Self)
            .map_err(|error| {
                let text = error.to_string();
                let reason = text.lines().last().unwrap_or_default().trim_start_matches("error: ");
                format!("invalid regular expression {source:?}: {reason}")
            })
    }

    /// Returns the compiled expression.
    pub fn regex(&self) -> &Regex {
        &self.0
    }

    /// Whether the expression matches anywhere in `text`.
    pub fn is_match(&self, text: &str) -> bool {
        self.0.is_match(text)
    }

    /// Returns the source text, with the ASCII classes spelled out.
    pub fn as_str(&self) -> &str {
        self.0.as_str()
    }
}

/// Unicode classes would match more than Go's, and compile to hundreds of kilobytes.
fn with_ascii_classes(source: &str) -> String {
    let mut text = String::with_capacity(source.len());
    let mut chars = source.chars();
    while let Some(next) = chars.next() {
        if next != '\\' {
            text.push(next);
            continue;
        }
        match chars.next() {
            Some('d') => text.push_str("[0-9]"),
            Some('D') => text.push_str("[^0-9]"),
            Some('w') => text.push_str("[0-9A-Za-z_]"),
            Some('W') => text.push_str("[^0-9A-Za-z_]"),
            Some('s') => text.push_str(r"[\t\n\f\r ]"),
            Some('S') => text.push_str(r"[^\t\n\f\r ]"),
            Some('b') if !text.ends_with("(?-u:") => text.push_str(r"(?-u:\b)"),
            // Literals in Go, but word boundaries here.
            Some(literal @ ('<' | '>')) => text.push(literal),
            other => {
                text.push('\\');
                text.extend(other);
            }
        }
    }
    text
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

impl Eq for Pattern {}

impl Serialize for Pattern {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for Pattern {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::new(&String::deserialize(deserializer)?).map_err(serde::de::Error::custom)
    }
}

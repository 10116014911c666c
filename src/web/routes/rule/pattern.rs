//! Regular expressions of bounded size that can be compared and serialized.
//!
//! Pure: no I/O, clock or randomness.

use std::sync::Arc;

use regex::{Regex, RegexBuilder};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use stead_model::regexp::parse_cost;

use crate::allowance::charge;

/// Limit of the compiled program, and of the cache that each thread builds while matching.
const MAX_COMPILED_BYTES: usize = 256 << 10;
const MIN_COMPILED_BYTES: usize = 4 << 10;
const TOO_LARGE: &str = "the job's regular expressions are too large in total";

/// A compiled regular expression. Its JSON form is the source text.
#[derive(Debug, Clone)]
pub struct Pattern(Arc<Compiled>);

#[derive(Debug)]
struct Compiled {
    regex: Regex,
    cost: usize,
}

impl Pattern {
    /// Compiles `source`, in which `\d`, `\w`, `\s` and `\b` are ASCII classes, as in Go.
    pub fn new(source: &str) -> Result<Self, String> {
        let text = with_ascii_classes(source);
        let mut size = MIN_COMPILED_BYTES;
        // The library does not report the compiled size, so growing limits are tried in turn.
        loop {
            // There is one program for each direction.
            let cost = 2 * size + parse_cost(&text);
            charge(cost).ok_or(TOO_LARGE)?;
            let built = RegexBuilder::new(&text)
                .size_limit(size)
                .dfa_size_limit(MAX_COMPILED_BYTES)
                .build();
            match built {
                Ok(regex) => return Ok(Self(Arc::new(Compiled { regex, cost }))),
                Err(regex::Error::CompiledTooBig(_)) if size < MAX_COMPILED_BYTES => size *= 4,
                Err(error) => {
                    let text = error.to_string();
                    let reason =
                        text.lines().last().unwrap_or_default().trim_start_matches("error: ");
                    return Err(format!("invalid regular expression {source:?}: {reason}"));
                }
            }
        }
    }

    /// Returns the compiled expression.
    pub fn regex(&self) -> &Regex {
        &self.0.regex
    }

    /// Whether the expression matches anywhere in `text`.
    pub fn is_match(&self, text: &str) -> bool {
        self.regex().is_match(text)
    }

    /// Returns the source text, with the ASCII classes spelled out.
    pub fn as_str(&self) -> &str {
        self.regex().as_str()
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
        // The proxy compiles each copy.
        charge(self.0.cost).ok_or_else(|| <S::Error as serde::ser::Error>::custom(TOO_LARGE))?;
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for Pattern {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::new(&String::deserialize(deserializer)?).map_err(serde::de::Error::custom)
    }
}

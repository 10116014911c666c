//! Types of plain scalars, and quoting of strings.

use std::fmt::Write as _;
use std::rc::Rc;

/// A scalar as it was written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scalar {
    /// The content, with escapes resolved.
    pub text: Rc<str>,
    /// Whether the scalar is unquoted and has no `!!str` tag, so that its text decides its type.
    pub is_plain: bool,
}

/// The type of a plain scalar in YAML 1.1.
#[derive(Debug, Clone, PartialEq)]
pub enum Resolved {
    /// `~`, `null` or nothing.
    Null,
    /// `true`, `yes`, `on`, `y` or their opposites.
    Bool(bool),
    /// `.inf` or `-.inf`.
    Infinity {
        /// Whether it has a minus sign.
        is_negative: bool,
    },
    /// `.nan`.
    NaN,
    /// Text that starts like a number, without its underscores. It is a string if the caller
    /// cannot parse it.
    Numeric(String),
    /// Any other text.
    String,
}

impl Resolved {
    /// Returns the type that `text` has without quotes.
    pub fn from_plain(text: &str) -> Self {
        match text {
            "" | "~" | "null" | "Null" | "NULL" => Self::Null,
            "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" | "true" | "True" | "TRUE" => {
                Self::Bool(true)
            }
            "n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF" | "false" | "False"
            | "FALSE" => Self::Bool(false),
            ".inf" | ".Inf" | ".INF" | "+.inf" | "+.Inf" | "+.INF" => {
                Self::Infinity { is_negative: false }
            }
            "-.inf" | "-.Inf" | "-.INF" => Self::Infinity { is_negative: true },
            ".nan" | ".NaN" | ".NAN" => Self::NaN,
            _ if text.starts_with(|c: char| c.is_ascii_digit() || matches!(c, '-' | '+' | '.')) => {
                Self::Numeric(text.replace('_', ""))
            }
            _ => Self::String,
        }
    }
}

impl Scalar {
    /// Returns the scalar's type.
    pub fn resolve(&self) -> Resolved {
        if self.is_plain { Resolved::from_plain(&self.text) } else { Resolved::String }
    }
}

/// Formats a string on one line, quoted only if it would otherwise be misread. `is_number` decides
/// for [`Resolved::Numeric`] text.
pub fn quote(text: &str, is_number: impl Fn(&str) -> bool) -> String {
    let has_other_type = match Resolved::from_plain(text) {
        Resolved::String => text == "<<",
        Resolved::Numeric(digits) => is_number(&digits) || is_date(text) || is_sexagesimal(text),
        Resolved::Null | Resolved::Bool(_) | Resolved::Infinity { .. } | Resolved::NaN => true,
    };
    if has_other_type || !text.chars().all(is_printable) {
        return double_quoted(text);
    }
    let starts_with_indicator = text.starts_with(|c| "#,[]{}&*!|>'\"%@` ".contains(c))
        || ["- ", "? ", ": ", "---", "..."].iter().any(|start| text.starts_with(start))
        || matches!(text, "-" | "?");
    let is_plain = !starts_with_indicator
        && !text.ends_with([' ', ':'])
        && !text.contains(": ")
        && !text.contains(" #");
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', "''")) }
}

fn is_date(text: &str) -> bool {
    let starts_with_digits = |part: &&str| part.bytes().take(2).all(|b| b.is_ascii_digit());
    text.len() >= 8
        && text.starts_with(|c: char| c.is_ascii_digit())
        && text.split('-').take(3).filter(starts_with_digits).count() == 3
}

/// Whether `text` is a base-60 number such as `22:22`.
fn is_sexagesimal(text: &str) -> bool {
    let is_digits =
        |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_digit() || b == b'.');
    text.contains(':') && text.trim_start_matches(['+', '-']).split(':').all(is_digits)
}

/// Whether go-yaml writes `c` without an escape.
pub fn is_printable(c: char) -> bool {
    matches!(c, ' '..='~' | '\u{a0}'..='\u{d7ff}' | '\u{e000}'..='\u{fffd}') && c != '\u{feff}'
}

fn double_quoted(text: &str) -> String {
    let mut out = String::from("\"");
    for c in text.chars() {
        match (c, u32::from(c)) {
            ('"' | '\\', _) => out.extend(['\\', c]),
            ('\n', _) => out.push_str("\\n"),
            ('\r', _) => out.push_str("\\r"),
            ('\t', _) => out.push_str("\\t"),
            _ if is_printable(c) => out.push(c),
            // Writing to a `String` cannot fail.
            (_, code @ ..0x100) => write!(out, "\\x{code:02X}").unwrap_or_default(),
            (_, code @ ..0x1_0000) => write!(out, "\\u{code:04X}").unwrap_or_default(),
            (_, code) => write!(out, "\\U{code:08X}").unwrap_or_default(),
        }
    }
    out.push('"');
    out
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;
    use crate::{Documents, Node, read};

    fn is_number(text: &str) -> bool {
        text.parse::<f64>().is_ok()
    }

    #[test]
    fn quotes_only_strings_that_would_be_misread() {
        for (text, expected) in [
            ("web", "web"),
            ("1.2.3", "1.2.3"),
            ("yes", "\"yes\""),
            ("1_000", "\"1_000\""),
            ("22:22", "\"22:22\""),
            ("2026-01-02", "\"2026-01-02\""),
            ("it's: here", "'it''s: here'"),
            ("a\u{1}", "\"a\\x01\""),
        ] {
            assert_eq!(quote(text, is_number), expected);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 2_000, ..ProptestConfig::default() })]

        #[test]
        fn quoted_string_reads_back_as_the_same_string(text in "([ -~\n\t]|[-:#? ]|\\PC){0,6}") {
            let tree = read(&quote(&text, is_number), Documents::One, 10).unwrap();
            let Node::Scalar(scalar) = tree.root else { panic!("{text:?} is not a scalar") };
            prop_assert_eq!(&*scalar.text, &text);
            let is_string = match scalar.resolve() {
                Resolved::Numeric(digits) => !is_number(&digits),
                other => other == Resolved::String,
            };
            prop_assert!(is_string);
        }
    }
}

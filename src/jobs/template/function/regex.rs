//! Regular expressions. As in Go, `\d`, `\w`, `\s` and `\b` match ASCII only.
//! Pure: no I/O, clock or randomness.

use regex::Regex;
use stead_model::regexp::{MAX_PATTERN_BYTES, Pattern, parse_cost};

use super::{Call, Function, Outcome, check_length, checked_text, fixed};
use crate::go::Type::Text;
use crate::go::Value;

/// Maximum size of a compiled expression, in bytes.
const MAX_SIZE: usize = 2 << 20;

pub(super) const FUNCTIONS: &[Function] = &[
    fixed(&["regexMatch"], &[Text, Text], |call| {
        Ok(Value::Bool(compile(call)?.regex().is_match(call.text(1)?)))
    }),
    fixed(&["regexReplaceAll"], &[Text, Text, Text], |call| {
        let (with, text) = (call.text(1)?, call.text(2)?);
        replace(call, text, with)
    }),
];

/// Fuel cost of compiling an expression.
const COMPILE_COST: usize = 10_000;
/// Maximum number of cached expressions.
const MAX_CACHED_PATTERNS: usize = 64;

/// Compiles the first argument, and charges the fuel for one search through the other arguments.
pub(super) fn compile(call: &mut Call<'_, '_>) -> Result<Pattern, String> {
    let text = call.text(0)?;
    // Templates often apply the same pattern to every item of a list.
    let pattern = if let Some(cached) = call.functions.patterns.get(text) {
        cached.clone()
    } else {
        call.fuel.spend(COMPILE_COST + parse_cost(text))?;
        let compiled = pattern(text);
        call.fuel.spend(compiled.as_ref().map_or(MAX_SIZE, Pattern::size) / 16)?;
        let compiled = compiled?;
        if call.functions.patterns.len() < MAX_CACHED_PATTERNS {
            call.functions.patterns.insert(text.to_owned(), compiled.clone());
        }
        compiled
    };
    let length: usize = (1..call.values.len()).map(|at| call.bytes(at).len()).sum();
    call.fuel.spend(200 + pattern.search_cost(length))?;
    Ok(pattern)
}

/// Compiles a pattern in Go's syntax.
pub(super) fn read(text: &str) -> Result<Regex, String> {
    pattern(text).map(|pattern| pattern.regex().clone())
}

fn pattern(text: &str) -> Result<Pattern, String> {
    if text.len() > MAX_PATTERN_BYTES {
        return Err(format!("the pattern is longer than {MAX_PATTERN_BYTES} bytes"));
    }
    Pattern::new(&translate(text)?, MAX_SIZE).map_err(|error| {
        let message = error.to_string();
        format!("error parsing regexp: {}", message.lines().last().unwrap_or("invalid pattern"))
    })
}

/// Replaces every match of the first argument. `$1` and `${name}` refer to capture groups.
pub(super) fn replace(call: &mut Call<'_, '_>, text: &str, replacement: &str) -> Outcome {
    checked_text(compile(call)?.replace_all(text, replacement, |length, steps| {
        check_length(length)?;
        call.fuel.spend(steps)
    })?)
}

/// Translates a pattern from Go's syntax to that of the `regex` crate.
fn translate(pattern: &str) -> Result<String, String> {
    let mut out = String::with_capacity(pattern.len());
    let mut chars = pattern.chars().peekable();
    let mut in_class = false;
    while let Some(c) = chars.next() {
        match c {
            '\\' => match chars.next() {
                Some('d') => out.push_str("[0-9]"),
                Some('D') => out.push_str("[^0-9]"),
                Some('w') => out.push_str("[0-9A-Za-z_]"),
                Some('W') => out.push_str("[^0-9A-Za-z_]"),
                Some('s') => out.push_str("[\\t\\n\\f\\r ]"),
                Some('S') => out.push_str("[^\\t\\n\\f\\r ]"),
                Some('b') if !in_class => out.push_str("(?-u:\\b)"),
                Some('B') if !in_class => out.push_str("(?-u:\\B)"),
                escaped => out.extend(['\\'].into_iter().chain(escaped)),
            },
            '[' if in_class && chars.peek() != Some(&':') => out.push_str("\\["),
            '[' => {
                in_class = true;
                out.push(c);
                out.extend(chars.next_if_eq(&'^'));
                // A leading `]` is a literal.
                if chars.next_if_eq(&']').is_some() {
                    out.push_str("\\]");
                }
            }
            ':' if in_class && chars.peek() == Some(&']') && out.contains("[:") => {
                out.push(c);
                out.extend(chars.next());
            }
            ']' => {
                in_class = false;
                out.push(c);
            }
            '{' if !in_class => {
                out.push(c);
                let counts = chars.clone().take_while(|c| c.is_ascii_digit() || *c == ',');
                let counts: String = counts.collect();
                if counts.split(',').any(|count| count.parse::<u64>().is_ok_and(|n| n > 1000)) {
                    return Err("error parsing regexp: invalid repeat count".to_owned());
                }
            }
            '&' | '~' | '-' if in_class && chars.peek() == Some(&c) => out.extend(['\\', c]),
            _ => out.push(c),
        }
    }
    Ok(out)
}

//! Writes YAML like go-yaml: lists are not indented under their key, and strings are quoted only
//! when necessary. Pure: no I/O, clock or randomness.

use std::fmt::Write as _;

use super::super::check_length;
use super::resolve::is_ambiguous;
use crate::go::{Key, Value, format_float, print};

/// Serializes a value as YAML, without the final newline.
pub(in crate::function) fn encode(value: &Value) -> Result<String, String> {
    let mut out = String::new();
    block(value, 0, &mut out)?;
    Ok(out.trim_end_matches('\n').to_owned())
}

/// Returns the sorted entries of a non-empty map, or the fields of an object.
fn entries(value: &Value) -> Option<Vec<(Key, Value)>> {
    match value {
        Value::Map(map) => {
            let mut entries = map.entries();
            entries.sort_by_cached_key(|(key, _)| (sort_key(key), key.clone()));
            Some(entries)
        }
        Value::Object(object) => {
            let fields = object.fields().into_iter();
            Some(fields.map(|(name, value)| (Key::text(name.to_lowercase()), value)).collect())
        }
        _ => None,
    }
    .filter(|entries| !entries.is_empty())
}

fn is_list(value: &Value) -> bool {
    matches!(value, Value::List(list) if !list.is_empty())
}

/// Writes a value whose first line is already indented.
fn block(value: &Value, indent: usize, out: &mut String) -> Result<(), String> {
    check_length(out.len())?;
    if let Some(entries) = entries(value) {
        for (at, (key, item)) in entries.iter().enumerate() {
            start_line(at, indent, out);
            match key {
                Key::Text(text) => out.push_str(&text_on_a_line(&String::from_utf8_lossy(text))),
                Key::Nil | Key::Int(_) | Key::Float(_) | Key::Bool(_) => {
                    scalar(&key.value(), indent, out)?;
                }
            }
            out.push(':');
            if is_list(item) || self::entries(item).is_some() {
                out.push('\n');
                let inner = if is_list(item) { indent } else { indent + 2 };
                out.push_str(&" ".repeat(inner));
                block(item, inner, out)?;
            } else {
                out.push(' ');
                block(item, indent, out)?;
            }
        }
        return Ok(());
    }
    match value {
        Value::List(list) if !list.is_empty() => {
            for (at, item) in list.iter().enumerate() {
                start_line(at, indent, out);
                out.push_str("- ");
                let is_plain = !is_list(item) && entries(item).is_none();
                block(item, if is_plain { indent } else { indent + 2 }, out)?;
            }
            Ok(())
        }
        _ => scalar(value, indent, out),
    }
}

fn start_line(at: usize, indent: usize, out: &mut String) {
    if at > 0 {
        out.push_str(if out.ends_with('\n') { "" } else { "\n" });
        out.push_str(&" ".repeat(indent));
    }
}

fn scalar(value: &Value, indent: usize, out: &mut String) -> Result<(), String> {
    match value {
        Value::Absent | Value::Nil => out.push_str("null"),
        Value::List(_) => out.push_str("[]"),
        Value::Map(_) | Value::Object(_) => out.push_str("{}"),
        Value::Text(text) => {
            let text = String::from_utf8_lossy(text);
            if is_literal(&text) {
                literal(&text, indent, out);
            } else {
                out.push_str(&text_on_a_line(&text));
            }
        }
        Value::Float(value) if value.is_nan() => out.push_str(".nan"),
        Value::Float(value) if value.is_infinite() => {
            out.push_str(if *value > 0.0 { ".inf" } else { "-.inf" });
        }
        Value::Float(value) => out.push_str(&format_float(*value, 'g', None)),
        Value::Bool(_)
        | Value::Int(_)
        | Value::Int64(_)
        | Value::Byte(_)
        | Value::Uint64(_)
        | Value::Complex(..) => {
            out.push_str(&String::from_utf8_lossy(&print(std::slice::from_ref(value))?));
        }
    }
    Ok(())
}

/// Whether `c` can be written without an escape.
fn is_printable(c: char) -> bool {
    matches!(c, ' '..='~' | '\u{a0}'..='\u{d7ff}' | '\u{e000}'..='\u{fffd}') && c != '\u{feff}'
}

/// Whether `text` is written as a literal block scalar.
fn is_literal(text: &str) -> bool {
    text.contains('\n')
        && !text.starts_with([' ', '\n'])
        && !text.contains(" \n")
        && !text.ends_with(' ')
        && text.chars().all(|c| c == '\n' || is_printable(c))
}

fn literal(text: &str, indent: usize, out: &mut String) {
    let body = text.trim_end_matches('\n');
    out.push_str(match text.len() - body.len() {
        0 => "|-",
        1 => "|",
        _ => "|+",
    });
    for line in text.strip_suffix('\n').unwrap_or(text).split('\n') {
        out.push('\n');
        if !line.is_empty() {
            out.push_str(&" ".repeat(indent + 2));
            out.push_str(line);
        }
    }
}

/// Formats a single-line scalar, quoting it if necessary.
fn text_on_a_line(text: &str) -> String {
    if !text.chars().all(is_printable) || is_ambiguous(text) {
        return double_quoted(text);
    }
    let starts_wrong = text.starts_with(|c| "#,[]{}&*!|>'\"%@`".contains(c))
        || ["- ", "? ", ": ", "---", "..."].iter().any(|start| text.starts_with(start))
        || matches!(text, "-" | "?" | ":");
    let is_plain = !starts_wrong
        && !text.starts_with(' ')
        && !text.ends_with([' ', ':'])
        && !text.contains(": ")
        && !text.contains(" #");
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', "''")) }
}

fn double_quoted(text: &str) -> String {
    let mut out = String::from("\"");
    for c in text.chars() {
        match c {
            '"' | '\\' => out.extend(['\\', c]),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            _ if is_printable(c) => out.push(c),
            _ if u32::from(c) < 0x100 => write!(out, "\\x{:02X}", u32::from(c)).unwrap_or_default(),
            _ if u32::from(c) < 0x10000 => {
                write!(out, "\\u{:04X}", u32::from(c)).unwrap_or_default();
            }
            _ => write!(out, "\\U{:08X}", u32::from(c)).unwrap_or_default(),
        }
    }
    out.push('"');
    out
}

/// A component of a natural sort key, under which `a9` sorts before `a10`.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum SortToken {
    Number(u64),
    Sign(char),
    Letter(char),
}

fn sort_key(key: &Key) -> Vec<SortToken> {
    let Key::Text(text) = key else { return Vec::new() };
    let text = String::from_utf8_lossy(text);
    let mut sort_key = Vec::new();
    for c in text.chars() {
        match (c.to_digit(10), sort_key.last_mut()) {
            (Some(digit), Some(SortToken::Number(number))) => {
                *number = number.saturating_mul(10).saturating_add(u64::from(digit));
            }
            (Some(digit), _) => sort_key.push(SortToken::Number(u64::from(digit))),
            _ if c.is_alphabetic() => sort_key.push(SortToken::Letter(c)),
            _ => sort_key.push(SortToken::Sign(c)),
        }
    }
    sort_key
}

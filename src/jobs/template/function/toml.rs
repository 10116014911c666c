//! TOML output for `toTOML`. Pure: no I/O, clock or randomness.

use std::fmt::Write as _;

use super::check_length;
use crate::go::{Key, Map, Type, Value, format_float, print};

/// Encodes a map as a document, and any other value inline.
pub(super) fn encode(value: &Value) -> Result<String, String> {
    let mut out = String::new();
    match value {
        Value::Map(map) => table(map, &[], &mut out)?,
        _ => inline(value, &mut out)?,
    }
    Ok(out.trim().to_owned())
}

/// Whether the value is written as a table or an array of tables.
fn is_table(value: &Value) -> bool {
    match value {
        Value::Map(_) => true,
        Value::List(list) => {
            !list.is_empty() && list.iter().all(|item| matches!(item, Value::Map(_)))
        }
        _ => false,
    }
}

fn table(map: &Map, path: &[String], out: &mut String) -> Result<(), String> {
    check_length(out.len())?;
    if *map.key() != Type::Text {
        return Err("cannot encode a map with non-string key type".to_owned());
    }
    let indent = "  ".repeat(path.len());
    let entries = map.entries();
    for (key, value) in entries.iter().filter(|(_, value)| !is_table(value) && !value.is_nil()) {
        write!(out, "{indent}{} = ", name(key)?).unwrap_or_default();
        inline(value, out)?;
        out.push('\n');
    }
    for (key, value) in entries.iter().filter(|(_, value)| is_table(value)) {
        let inner: Vec<String> = path.iter().cloned().chain([name(key)?]).collect();
        let heading = inner.join(".");
        let mut one = |open: &str, close: &str, map: &Map| {
            if path.is_empty() && !out.is_empty() {
                out.push('\n');
            }
            writeln!(out, "{indent}{open}{heading}{close}").unwrap_or_default();
            table(map, &inner, out)
        };
        match value {
            Value::Map(map) => one("[", "]", map)?,
            Value::List(list) => {
                for item in list.iter() {
                    if let Value::Map(map) = item {
                        one("[[", "]]", map)?;
                    }
                }
            }
            _ => {}
        }
    }
    Ok(())
}

fn name(key: &Key) -> Result<String, String> {
    let text = print(&[key.value()])?;
    let text = String::from_utf8_lossy(&text).into_owned();
    let is_bare = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    if !text.is_empty() && text.chars().all(is_bare) { Ok(text) } else { Ok(quoted(&text)) }
}

fn quoted(text: &str) -> String {
    let mut out = String::from("\"");
    for c in text.chars() {
        match c {
            '"' | '\\' => out.extend(['\\', c]),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '\0'..' ' | '\u{7f}' => write!(out, "\\u{:04x}", u32::from(c)).unwrap_or_default(),
            _ => out.push(c),
        }
    }
    out.push('"');
    out
}

fn inline(value: &Value, out: &mut String) -> Result<(), String> {
    check_length(out.len())?;
    match value {
        Value::Text(text) => out.push_str(&quoted(&String::from_utf8_lossy(text))),
        Value::Float(value) => {
            let text = format_float(*value, 'g', None).replace("Inf", "inf").replace("NaN", "nan");
            let is_whole = text.chars().all(|c| c.is_ascii_digit() || c == '-');
            out.push_str(&text);
            out.push_str(if is_whole { ".0" } else { "" });
        }
        Value::List(list) => {
            out.push('[');
            for (at, item) in list.iter().enumerate() {
                out.push_str(if at > 0 { ", " } else { "" });
                inline(item, out)?;
            }
            out.push(']');
        }
        Value::Map(map) => {
            out.push('{');
            for (at, (key, item)) in map.entries().iter().enumerate() {
                out.push_str(if at > 0 { ", " } else { "" });
                write!(out, "{} = ", name(key)?).unwrap_or_default();
                inline(item, out)?;
            }
            out.push('}');
        }
        Value::Object(object) => match object.json() {
            Some(plain) => inline(&plain, out)?,
            None => return Err(format!("cannot encode a {}", object.type_name())),
        },
        Value::Bool(_) | Value::Int(_) | Value::Int64(_) | Value::Byte(_) | Value::Uint64(_) => {
            out.push_str(&String::from_utf8_lossy(&print(std::slice::from_ref(value))?));
        }
        Value::Absent | Value::Nil | Value::Complex(..) => {
            return Err("cannot encode a nil or complex value".to_owned());
        }
    }
    Ok(())
}

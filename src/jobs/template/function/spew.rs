//! The `spew_*` functions, which print values with their types for debugging.
//! Pure: no I/O, clock or randomness.

use std::fmt::Write as _;

use super::{Function, check_length, checked_text, variadic};
use crate::go::Type::{Any, Text};
use crate::go::{Value, print, quote};

pub(super) const FUNCTIONS: &[Function] = &[
    variadic(&["spew_dump", "spew_sdump"], &[], Any, |call| {
        let mut out = String::new();
        for value in call.values {
            dump(value, 0, &mut out)?;
            out.push('\n');
        }
        checked_text(out)
    }),
    variadic(&["spew_printf", "spew_sprintf"], &[Text], Any, |call| {
        let mut out = String::new();
        let mut values = call.rest(1).iter();
        let mut rest = call.text(0)?;
        while let Some((before, after)) = rest.split_once('%') {
            out.push_str(before);
            let flags = after.len() - after.trim_start_matches(['#', '+']).len();
            let verb = after[flags..].chars().next().ok_or("format string ends inside a verb")?;
            rest = &after[flags + verb.len_utf8()..];
            match (verb, values.next()) {
                ('%', _) => out.push('%'),
                (_, None) => return Err("not enough arguments for the format string".to_owned()),
                (_, Some(value)) if after[..flags].contains('#') => typed(value, &mut out)?,
                (_, Some(value)) => plain(value, &mut out)?,
            }
        }
        out.push_str(rest);
        checked_text(out)
    }),
];

fn plain(value: &Value, out: &mut String) -> Result<(), String> {
    out.push_str(&String::from_utf8_lossy(&print(std::slice::from_ref(value))?));
    check_length(out.len())
}

/// Prints a value on one line, with type annotations.
fn typed(value: &Value, out: &mut String) -> Result<(), String> {
    check_length(out.len())?;
    if !value.is_nil() {
        write!(out, "({})", value.type_of()).unwrap_or_default();
    }
    match value {
        Value::List(list) => {
            let is_mixed = *list.item() == Any;
            out.push('[');
            for (at, item) in list.iter().enumerate() {
                out.push_str(if at > 0 { " " } else { "" });
                if is_mixed { typed(item, out)? } else { plain(item, out)? }
            }
            out.push(']');
            Ok(())
        }
        Value::Map(map) => {
            out.push_str("map[");
            for (at, (key, item)) in map.entries().iter().enumerate() {
                out.push_str(if at > 0 { " " } else { "" });
                plain(&key.value(), out)?;
                out.push(':');
                if *map.item() == Any { typed(item, out)? } else { plain(item, out)? }
            }
            out.push(']');
            Ok(())
        }
        _ => plain(value, out),
    }
}

/// Prints a value on multiple lines, with types and lengths.
fn dump(value: &Value, depth: usize, out: &mut String) -> Result<(), String> {
    check_length(out.len())?;
    let type_of = value.type_of();
    match value {
        Value::Text(text) => {
            write!(out, "({type_of}) (len={}) {}", text.len(), quote(text)).unwrap_or_default();
        }
        Value::List(list) => {
            let length = list.len();
            writeln!(out, "({type_of}) (len={length} cap={length}) {{").unwrap_or_default();
            for (at, item) in list.iter().enumerate() {
                out.push_str(&" ".repeat(depth + 1));
                dump(item, depth + 1, out)?;
                out.push_str(if at + 1 < length { ",\n" } else { "\n" });
            }
            write!(out, "{}}}", " ".repeat(depth)).unwrap_or_default();
        }
        Value::Map(map) => {
            writeln!(out, "({type_of}) (len={}) {{", map.len()).unwrap_or_default();
            for (at, (key, item)) in map.entries().iter().enumerate() {
                out.push_str(&" ".repeat(depth + 1));
                dump(&key.value(), depth + 1, out)?;
                out.push_str(": ");
                dump(item, depth + 1, out)?;
                out.push_str(if at + 1 < map.len() { ",\n" } else { "\n" });
            }
            write!(out, "{}}}", " ".repeat(depth)).unwrap_or_default();
        }
        _ => {
            write!(out, "({type_of}) ").unwrap_or_default();
            plain(value, out)?;
        }
    }
    Ok(())
}

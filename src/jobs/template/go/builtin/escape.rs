//! The escaping built-ins `html`, `js` and `urlquery`. Pure: no I/O, clock or randomness.

use std::io::Write as _;

use super::super::fuel::{Fuel, MAX_TEXT};
use super::super::print::is_printable;
use super::super::value::Value;
use super::joined;

fn checked_text(out: Vec<u8>) -> Result<Value, String> {
    if out.len() > MAX_TEXT {
        Err("string is too long".to_owned())
    } else {
        Ok(Value::Text(out.into()))
    }
}

pub(super) fn html(values: &[Value], _: &mut Fuel) -> Result<Value, String> {
    let mut out = Vec::new();
    for byte in joined(values)? {
        match byte {
            0 => out.extend_from_slice("\u{fffd}".as_bytes()),
            b'"' => out.extend_from_slice(b"&#34;"),
            b'\'' => out.extend_from_slice(b"&#39;"),
            b'&' => out.extend_from_slice(b"&amp;"),
            b'<' => out.extend_from_slice(b"&lt;"),
            b'>' => out.extend_from_slice(b"&gt;"),
            _ => out.push(byte),
        }
    }
    checked_text(out)
}

pub(super) fn js(values: &[Value], _: &mut Fuel) -> Result<Value, String> {
    let mut out = Vec::new();
    for chunk in joined(values)?.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '\\' | '\'' | '"' => out.extend_from_slice(&[b'\\', c as u8]),
                '<' | '>' | '&' | '=' | '\0'..' ' => write_code(&mut out, c),
                _ if c.is_ascii() || is_printable(c) => {
                    out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
                }
                _ => write_code(&mut out, c),
            }
        }
        out.extend_from_slice(chunk.invalid());
    }
    checked_text(out)
}

fn write_code(out: &mut Vec<u8>, c: char) {
    // Writing to a `Vec` cannot fail.
    write!(out, "\\u{:04X}", u32::from(c)).unwrap_or_default();
}

pub(super) fn url_query(values: &[Value], _: &mut Fuel) -> Result<Value, String> {
    let mut out = Vec::new();
    for byte in joined(values)? {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b'~' => out.push(byte),
            b' ' => out.push(b'+'),
            _ => write!(out, "%{byte:02X}").unwrap_or_default(),
        }
    }
    checked_text(out)
}

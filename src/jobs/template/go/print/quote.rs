//! Quotes strings and characters in Go syntax. Pure: no I/O, clock or randomness.

use std::fmt::Write as _;

/// Whether Go prints `c` unescaped: letters, marks, numbers, punctuation, symbols and the ASCII
/// space.
pub(in crate::go) fn is_printable(c: char) -> bool {
    if c.is_ascii() {
        return !c.is_ascii_control();
    }
    // Rust escapes the same characters, plus combining marks at the start of a string, hence the
    // prefix.
    let mut text = String::from("a");
    text.push(c);
    text.escape_debug().count() == 2
}

fn escape(out: &mut String, c: char, quote: char, is_shown: impl Fn(char) -> bool) {
    match c {
        _ if c == quote || c == '\\' => out.extend(['\\', c]),
        _ if is_shown(c) => out.push(c),
        '\u{7}' => out.push_str("\\a"),
        '\u{8}' => out.push_str("\\b"),
        '\u{c}' => out.push_str("\\f"),
        '\n' => out.push_str("\\n"),
        '\r' => out.push_str("\\r"),
        '\t' => out.push_str("\\t"),
        '\u{b}' => out.push_str("\\v"),
        // Writing to a `String` cannot fail.
        _ if c.is_ascii() => write!(out, "\\x{:02x}", u32::from(c)).unwrap_or_default(),
        _ if u32::from(c) < 0x10000 => write!(out, "\\u{:04x}", u32::from(c)).unwrap_or_default(),
        _ => write!(out, "\\U{:08x}", u32::from(c)).unwrap_or_default(),
    }
}

fn quoted(text: &[u8], is_shown: impl Fn(char) -> bool) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push('"');
    for chunk in text.utf8_chunks() {
        for c in chunk.valid().chars() {
            escape(&mut out, c, '"', &is_shown);
        }
        for byte in chunk.invalid() {
            write!(out, "\\x{byte:02x}").unwrap_or_default();
        }
    }
    out.push('"');
    out
}

fn is_ascii_printable(c: char) -> bool {
    c.is_ascii() && is_printable(c)
}

/// Returns `text` as a double-quoted Go string.
pub fn quote(text: &[u8]) -> String {
    quoted(text, is_printable)
}

/// Returns `text` as a double-quoted Go string, escaping all non-ASCII characters.
pub(super) fn quote_ascii(text: &[u8]) -> String {
    quoted(text, is_ascii_printable)
}

/// Returns `c` as a single-quoted Go character.
pub(super) fn quote_char(c: char, ascii: bool) -> String {
    let mut out = String::from("'");
    escape(&mut out, c, '\'', if ascii { is_ascii_printable } else { is_printable });
    out.push('\'');
    out
}

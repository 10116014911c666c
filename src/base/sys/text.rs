//! Text that users supply: its encoding and line endings on the way in, and its control characters
//! on the way out. `text_file` applies the decoding to files.
//!
//! Pure: no I/O, clock or randomness.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::path::Path;

/// The byte order mark (BOM), which some editors write at the start of a file.
pub const BOM: char = '\u{feff}';

/// Bytes that are not text in a supported encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum EncodingError {
    /// The bytes are not valid UTF-8, and do not start like UTF-16.
    #[error("line {line} is not valid UTF-8; save the file with UTF-8 encoding")]
    Utf8 {
        /// Line of the first invalid byte, starting at 1.
        line: usize,
    },
    /// The bytes start like UTF-16, but are truncated or contain an unpaired surrogate.
    #[error("the file is damaged UTF-16; save it with UTF-8 encoding")]
    Utf16,
    /// The bytes start with the BOM of UTF-32.
    #[error("the file is UTF-32; save it with UTF-8 encoding")]
    Utf32,
}

/// Decodes UTF-8 or UTF-16 and removes the BOM. Line endings are unchanged.
///
/// UTF-16 without a BOM is recognized if its first two characters are ASCII or Latin-1.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, EncodingError> {
    let unit: fn([u8; 2]) -> u16 = match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => return Err(EncodingError::Utf32),
        [0xff, 0xfe, ..] | [1..=255, 0, 1..=255, 0, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] | [0, 1..=255, 0, 1..=255, ..] => u16::from_be_bytes,
        _ => {
            let text = std::str::from_utf8(bytes).map_err(|error| {
                let lines = bytes[..error.valid_up_to()].split(|byte| *byte == b'\n');
                EncodingError::Utf8 { line: lines.count() }
            })?;
            return Ok(text.trim_start_matches(BOM).into());
        }
    };
    let (pairs, []) = bytes.as_chunks::<2>() else { return Err(EncodingError::Utf16) };
    let text: Result<String, _> = char::decode_utf16(pairs.iter().copied().map(unit)).collect();
    text.map(|text| text.trim_start_matches(BOM).to_owned().into())
        .map_err(|_| EncodingError::Utf16)
}

/// Converts CRLF line endings to LF.
///
/// A CR without an LF is a line ending only if such CRs are at least as frequent as LFs. Otherwise
/// it is content, as in a script that strips CRs.
pub fn unix_line_endings(text: &str) -> Cow<'_, str> {
    if !text.contains('\r') {
        return text.into();
    }
    let mut unix = String::with_capacity(text.len());
    for line in text.split_inclusive('\n') {
        match line.strip_suffix('\n') {
            Some(line) => unix.extend([line.trim_end_matches('\r'), "\n"]),
            None => unix.push_str(line),
        }
    }
    if unix.matches('\r').count() >= unix.matches('\n').count() {
        unix = unix.replace('\r', "\n");
    }
    unix.into()
}

/// Returns the text as UTF-8 without a BOM and with LF line endings.
pub fn normalize(bytes: &[u8]) -> Result<String, EncodingError> {
    Ok(unix_line_endings(&decode(bytes)?).into_owned())
}

/// Returns whether `path` has one of the lower-case `extensions`, in any case.
pub fn has_extension(path: impl AsRef<Path>, extensions: &[&str]) -> bool {
    let extension = path.as_ref().extension();
    extension.is_some_and(|found| extensions.iter().any(|known| found.eq_ignore_ascii_case(known)))
}

/// Replaces each control character that is not in `kept` with an escape such as `\u001b`.
///
/// The escape is that of JSON and HCL, so a document in either syntax keeps its meaning.
pub fn escape_controls<'a>(text: &'a str, kept: &[char]) -> Cow<'a, str> {
    escape(text, |c| (c.is_control() || is_bidi_control(c)) && !kept.contains(&c))
}

/// Returns whether `c` sets the direction of the text after it, up to the end of the paragraph.
pub fn is_bidi_control(c: char) -> bool {
    matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Like [`escape_controls`], for directional controls only.
pub fn escape_bidi(text: &str) -> Cow<'_, str> {
    escape(text, is_bidi_control)
}

fn escape(text: &str, is_escaped: impl Fn(char) -> bool + Copy) -> Cow<'_, str> {
    if !text.contains(is_escaped) {
        return text.into();
    }
    let mut escaped = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        if is_escaped(c) {
            // Writing to a `String` cannot fail.
            write!(escaped, "\\u{:04x}", u32::from(c)).unwrap_or_default();
        } else {
            escaped.push(c);
        }
    }
    escaped.into()
}

/// Returns the first 60 characters of `text` without control characters, for an error message.
pub fn excerpt(text: &str) -> String {
    let end = text.char_indices().nth(60).map_or(text.len(), |(at, _)| at);
    let more = if end < text.len() { "…" } else { "" };
    format!("{}{more}", escape_controls(&text[..end], &[]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(unit).collect()
    }

    #[test]
    fn every_encoding_and_line_ending_gives_the_clean_text() {
        let clean = "# é\n\na = \"🏠\"\n";
        for bom in ["", "\u{feff}", "\u{feff}\u{feff}"] {
            for ending in ["\n", "\r\n", "\r", "\r\r\n"] {
                let text = format!("{bom}{}", clean.replace('\n', ending));
                let (little, big) =
                    (utf16(&text, u16::to_le_bytes), utf16(&text, u16::to_be_bytes));
                for bytes in [text.as_bytes(), &little, &big] {
                    assert_eq!(normalize(bytes).as_deref(), Ok(clean), "{bytes:?}");
                }
            }
        }
    }

    #[test]
    fn a_single_cr_among_lf_lines_is_content() {
        assert_eq!(unix_line_endings("a\ntr -d '\r'\r\nb\n"), "a\ntr -d '\r'\nb\n");
        assert_eq!(unix_line_endings("# a\rb\n"), "# a\nb\n");
    }

    #[test]
    fn other_encodings_are_named() {
        assert_eq!(decode(b"a\nb\xe9\n"), Err(EncodingError::Utf8 { line: 2 }));
        assert_eq!(decode(b"\xff\xfea\0b"), Err(EncodingError::Utf16));
        assert_eq!(decode(b"\xff\xfe\x3c\xd8"), Err(EncodingError::Utf16));
        assert_eq!(decode(b"\xff\xfe\0\0a\0\0\0"), Err(EncodingError::Utf32));
    }

    #[test]
    fn control_characters_become_escapes() {
        let text = "a\u{1b}[2J\u{9b}\u{7f}\r\n\té";
        assert_eq!(escape_controls(text, &['\n', '\t']), "a\\u001b[2J\\u009b\\u007f\\u000d\n\té");
        assert_eq!(excerpt(&"é".repeat(61)), "é".repeat(60) + "…");
    }

    #[test]
    fn extensions_match_in_any_case() {
        assert!(has_extension("a/b.HCL", &["json", "hcl"]));
        assert!(!has_extension("hcl", &["hcl"]) && !has_extension("a.hcl.bak", &["hcl"]));
    }
}

//! Parses the environment files that templates produce, with one `NAME=value` per line.
//!
//! The syntax is that of `go-envparse`, which Nomad uses. A value consists of adjacent unquoted,
//! single-quoted and double-quoted parts, and an unquoted `#` starts a comment. Double quotes
//! accept the escapes of JSON. Errors never quote a value.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::str::CharIndices;

use stead_sys::sort::Order as _;

/// Maximum length of a file, in bytes.
const MAX_BYTES: usize = 6 << 20;
/// Maximum number of secrets that are searched for.
const MAX_SECRETS: usize = 256;

const QUOTING_HINT: &str = "hint: insert the value with `| toJSON`, without quotes around it";

/// Options of [`parse_with`].
#[derive(Debug, Clone, Copy, Default)]
pub struct Options<'a> {
    /// Secrets that the template may have inserted verbatim. A `#` in one does not start a comment,
    /// and it is an error if the syntax changes one in any other way.
    pub secrets: &'a [&'a str],
    /// Accepts what version 0.1.0 accepted: control characters, unknown escapes, a `#` that follows
    /// other text, and changed secrets.
    pub is_lenient: bool,
}

/// Returns the variables in file order. A later definition overrides an earlier one.
pub fn parse(text: &str) -> Result<Vec<(String, String)>, String> {
    parse_with(text, Options::default())
}

/// Like [`parse`], with options.
pub fn parse_with(text: &str, options: Options<'_>) -> Result<Vec<(String, String)>, String> {
    if text.len() > MAX_BYTES {
        return Err(format!("the environment file is longer than {MAX_BYTES} bytes"));
    }
    let text = text.trim_start_matches('\u{feff}');
    // Elsewhere a CR may be part of a value, where it must not start another variable.
    let has_cr_endings = !text.contains('\n') && (text.ends_with('\r') || text.starts_with('#'));
    let parser = Parser { secrets: find_secrets(text, options.secrets), options };
    let (mut variables, mut offset) = (Vec::new(), 0);
    for (number, line) in text.split(if has_cr_endings { '\r' } else { '\n' }).enumerate() {
        let found = parser.line(line, offset);
        variables.extend(found.map_err(|cause| format!("error on line {}: {cause}", number + 1))?);
        offset += line.len() + 1;
    }
    Ok(variables)
}

/// Returns the occurrences in `text` of the secrets that the syntax could change, by byte offset.
fn find_secrets<'a>(text: &str, secrets: &[&'a str]) -> BTreeMap<usize, &'a str> {
    // A final newline comes from the file that the secret was read from.
    let secrets = secrets.iter().copied().map(|secret| secret.trim_end_matches(['\r', '\n']));
    let is_at_risk = |secret: &&str| {
        let has_syntax = secret.contains(['"', '\'', '\\', '#', '\n']) || secret.trim() != *secret;
        has_syntax && secret.contains(char::is_alphanumeric)
    };
    let mut secrets: Vec<&str> = secrets.filter(is_at_risk).take(MAX_SECRETS).collect();
    // The longest secret at an offset wins.
    secrets.order_by_key(|secret| secret.len());
    let mut found = BTreeMap::new();
    for secret in secrets {
        found.extend(text.match_indices(secret).map(|(at, _)| (at, secret)));
    }
    found
}

struct Parser<'a> {
    secrets: BTreeMap<usize, &'a str>,
    options: Options<'a>,
}

impl Parser<'_> {
    /// Parses the line that starts at byte `offset` of the file.
    fn line(&self, line: &str, offset: usize) -> Result<Option<(String, String)>, String> {
        let trimmed = line.trim();
        if trimmed.contains('\r') && !self.options.is_lenient {
            return Err(
                "carriage return inside a line: expected LF or CRLF line endings".to_owned()
            );
        }
        if trimmed.is_empty() || trimmed.starts_with('#') {
            return Ok(None);
        }
        let (name, rest) = line.split_once('=').ok_or("missing =")?;
        let end = offset + line.len();
        let mut secrets = self.secrets.range(end - rest.len()..end).map(|(_, secret)| *secret);
        let (name, raw) = (key(name)?, rest.trim());
        let value = self.value(raw, end - rest.trim_start().len()).map_err(|cause| {
            if secrets.clone().next().is_some() {
                format!("{cause}; {QUOTING_HINT}")
            } else {
                cause
            }
        })?;
        // A secret that is stored with quotes around it is meant to lose them.
        let is_quoted = ['"', '\''].into_iter().any(|c| raw.starts_with(c) && raw.ends_with(c));
        let is_intact = |secret: &str| value.contains(secret) || (is_quoted && secret == raw);
        if !self.options.is_lenient && !secrets.all(is_intact) {
            return Err(format!(
                "the value of {name} would lose quotes, backslashes, spaces or lines of a \
                 secret; {QUOTING_HINT}"
            ));
        }
        if value.contains('\0') {
            return Err(format!("the value of {name} contains a NUL byte"));
        }
        Ok(Some((name.to_owned(), value)))
    }

    /// Unquotes the value that starts at byte `offset` of the file, up to a comment.
    fn value(&self, raw: &str, offset: usize) -> Result<String, String> {
        let is_lenient = self.options.is_lenient;
        let (mut out, mut quote) = (String::new(), None);
        // Length of `out` without its unquoted trailing spaces, and the end of the current secret.
        let (mut significant, mut secret_end) = (0, 0);
        let mut chars = raw.char_indices();
        while let Some((at, c)) = chars.next() {
            if let Some(secret) = self.secrets.get(&(offset + at)) {
                secret_end = secret_end.max(at + secret.len());
            }
            let follows_text = !out.is_empty() && !out.ends_with([' ', '\t']);
            let is_literal = if is_lenient { follows_text } else { at < secret_end };
            match (quote, c) {
                (_, '\0'..' ') if !is_lenient => {
                    return Err(format!("0x{:02x} is an invalid value character", u32::from(c)));
                }
                (None, '"' | '\'') => quote = Some(c),
                (None, '#') if !is_literal => {
                    out.truncate(significant);
                    return Ok(out);
                }
                (None, ' ' | '\t') => out.push(c),
                (Some(open), _) if open == c => quote = None,
                _ => {
                    let is_escape = quote == Some('"') && c == '\\';
                    out.push(if is_escape { escape(&mut chars, is_lenient)? } else { c });
                    significant = out.len();
                }
            }
        }
        quote.map_or(Ok(out), |open| Err(format!("unmatched {open}")))
    }
}

fn key(text: &str) -> Result<&str, String> {
    let name = text.trim();
    let name = name.strip_prefix("export ").unwrap_or(name).trim_start();
    let first = name.chars().next().ok_or("empty key")?;
    if !first.is_ascii_alphabetic() && first != '_' {
        return Err(format!("key must start with [A-Za-z_] but found {first:?}"));
    }
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '/' | '_' | '.');
    match name.chars().find(|c| !is_allowed(*c)) {
        Some(invalid) => {
            Err(format!("key characters must be [A-Za-z0-9/_.] but found {invalid:?}"))
        }
        None => Ok(name),
    }
}

/// Reads the rest of an escape sequence, after its backslash.
fn escape(chars: &mut CharIndices<'_>, is_lenient: bool) -> Result<char, &'static str> {
    let (_, letter) = chars.next().ok_or("incomplete escape sequence")?;
    let mut ahead = chars.clone();
    let escaped = match letter {
        '"' | '\\' | '/' => Ok(letter),
        'b' => Ok('\u{8}'),
        'f' => Ok('\u{c}'),
        'n' => Ok('\n'),
        'r' => Ok('\r'),
        't' => Ok('\t'),
        'u' => unicode(&mut ahead),
        _ => Err("invalid escape sequence"),
    };
    if escaped.is_err() && is_lenient {
        return Ok(letter);
    }
    *chars = ahead;
    escaped
}

/// Reads the digits of a `\u` escape, and the second half of a surrogate pair.
fn unicode(chars: &mut CharIndices<'_>) -> Result<char, &'static str> {
    const UNPAIRED: &str = "incomplete Unicode surrogate pair";
    let first = code_unit(chars)?;
    if let Some(c) = char::from_u32(u32::from(first)) {
        return Ok(c);
    }
    if !chars.as_str().starts_with("\\u") {
        return Err(UNPAIRED);
    }
    chars.nth(1);
    char::decode_utf16([first, code_unit(chars)?]).next().and_then(Result::ok).ok_or(UNPAIRED)
}

fn code_unit(chars: &mut CharIndices<'_>) -> Result<u16, &'static str> {
    const INCOMPLETE: &str = "incomplete hex sequence";
    let digits = chars.as_str().get(..4).filter(|digits| !digits.starts_with('+'));
    chars.nth(3);
    u16::from_str_radix(digits.ok_or(INCOMPLETE)?, 16).map_err(|_| INCOMPLETE)
}

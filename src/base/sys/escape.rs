//! Types that write users' text into generated files, headers and commands.
//!
//! Each type is named for its destination, and its `Display` output reads back there as the
//! original text. A destination without escapes has a constructor that rejects the text instead.
//! JSON, YAML, URLs, mail and the web UI's pages are written by their libraries.
//!
//! `tests/it/escape.rs` tests the types against their parsers, and `tests/tidy/escaping.rs` rejects
//! private copies.
//!
//! Pure: no I/O, clock or randomness.

use std::fmt::{self, Display, Formatter, Write as _};

use reqwest::header::{HeaderName, HeaderValue};
use serde_json::Value;

use crate::text::{escape_controls, excerpt};

/// Defines wrappers of `&str` whose `Display` writes the given expression.
macro_rules! destinations {
    ($($(#[$doc:meta])* $name:ident($text:ident) => $escaped:expr;)*) => {$(
        $(#[$doc])*
        #[derive(Debug, Clone, Copy)]
        pub struct $name<'a>(pub &'a str);

        impl Display for $name<'_> {
            fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
                let $text = self.0;
                f.write_str(&$escaped)
            }
        }
    )*};
}

destinations! {
    /// A quoted string or block label in a job, policy, volume specification or agent configuration.
    /// Template markers get a Unicode escape, because HCL 1 has no `$${`.
    HclString(text) => quoted(text).replace("${", "\\u0024{").replace("%{", "\\u0025{");

    /// The key of an HCL object, quoted if necessary.
    HclKey(text) => if is_identifier(text) { text.to_owned() } else { HclString(text).to_string() };

    /// One line that starts with `#`, without the line ending.
    Comment(text) => format!("# {}", escape_controls(text, &[]).replace(LINE_SEPARATORS, " "));

    /// One argument of a POSIX shell command, quoted if necessary.
    ShellWord(text) => if is_word(text) { text.to_owned() } else { ShellQuoted(text).to_string() };

    /// Like [`ShellWord`], but always quoted.
    ShellQuoted(text) => format!("'{}'", text.replace('\'', r"'\''"));

    /// A quoted string in an action of a Go template.
    GoString(text) => quoted(text);

    /// A whole Go template whose output is the text.
    GoText(text) => go_text(text);

    /// A quoted string or key of TOML.
    TomlString(text) => quoted(text);

    /// A value that Compose does not interpolate. It still needs the quoting of YAML or JSON.
    ComposeText(text) => text.replace('$', "$$");

    /// A quoted value in an env file of Compose.
    DotenvValue(text) =>
        backslashed(&ComposeText(text).to_string()).replace('\n', "\\n").replace('\r', "\\r");

    /// A quoted value in an `EnvironmentFile` of systemd.
    SystemdEnvValue(text) => backslashed(text).replace('$', "\\$").replace('`', "\\`");

    /// A quoted path in an option of OpenSSH, which splits at spaces and expands `%`.
    SshPath(text) => backslashed(text).replace('%', "%%");

    /// A quoted parameter of an HTTP header. `HeaderValue` rejects any line break in it.
    HeaderParameter(text) => backslashed(text);

    /// A quoted field of a CSV record.
    CsvField(text) => format!("\"{}\"", text.replace('"', "\"\""));

    /// Text or the content of a quoted attribute in HTML or XML.
    MarkupText(text) => ENTITIES.iter().fold(text.to_owned(), |all, (c, to)| all.replace(*c, to));
}

/// YAML 1.1 ends a line at these characters too.
const LINE_SEPARATORS: [char; 2] = ['\u{2028}', '\u{2029}'];
const ENTITIES: [(char, &str); 5] =
    [('&', "&amp;"), ('<', "&lt;"), ('>', "&gt;"), ('"', "&#34;"), ('\'', "&#39;")];

fn backslashed(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\\\""))
}

/// Quotes with only the escapes that HCL, Go and TOML share.
fn quoted(text: &str) -> String {
    let text = backslashed(text).replace('\n', "\\n").replace('\r', "\\r").replace('\t', "\\t");
    escape_controls(&text, &[]).into_owned()
}

fn is_identifier(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        && !matches!(text, "for" | "null" | "true" | "false")
}

/// zsh expands a leading `=`.
fn is_word(text: &str) -> bool {
    !text.is_empty()
        && !text.starts_with('=')
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "=_-./:,@%+".contains(c))
}

fn go_text(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    let mut rest = text;
    // A whole run of braces is quoted, so that none is left beside a delimiter.
    while let Some((before, after)) = rest.split_once("{{") {
        rest = after.trim_start_matches('{');
        escaped.extend([before, "{{ \"{{", &"{".repeat(after.len() - rest.len()), "\" }}"]);
    }
    escaped + rest
}

/// A value of any type in a file that is always HCL 2, with the usual `$${` for a template marker.
#[derive(Debug, Clone, Copy)]
pub struct HclValue<'a>(pub &'a Value);

impl Display for HclValue<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let comma = |at: usize| if at == 0 { "" } else { "," };
        match self.0 {
            Value::String(text) => {
                f.write_str(&quoted(text).replace("${", "$${").replace("%{", "%%{"))
            }
            Value::Array(items) => {
                f.write_char('[')?;
                for (at, item) in items.iter().enumerate() {
                    write!(f, "{}{}", comma(at), HclValue(item))?;
                }
                f.write_char(']')
            }
            Value::Object(entries) => {
                f.write_char('{')?;
                for (at, (key, item)) in entries.iter().enumerate() {
                    write!(f, "{}{}:{}", comma(at), HclString(key), HclValue(item))?;
                }
                f.write_char('}')
            }
            scalar => write!(f, "{scalar}"),
        }
    }
}

/// One field of a line in `hosts` or `resolv.conf`.
#[derive(Debug, Clone, Copy)]
pub struct EtcField<'a>(&'a str);

impl<'a> EtcField<'a> {
    /// Returns `None` if `text` is empty, or would start another field, line or a comment.
    pub fn new(text: &'a str) -> Option<Self> {
        (!text.is_empty() && text.chars().all(Self::allows)).then_some(Self(text))
    }

    /// Returns whether a field can contain `c`.
    pub fn allows(c: char) -> bool {
        !c.is_whitespace() && !c.is_control() && c != '#'
    }

    pub fn as_str(self) -> &'a str {
        self.0
    }
}

impl Display for EtcField<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

/// One HTTP header as `name: value`, for a program that sends it unchecked.
#[derive(Clone, Copy)]
#[expect(missing_debug_implementations, reason = "the value can be a secret")]
pub struct HeaderLine<'a> {
    name: &'a str,
    value: &'a str,
}

impl<'a> HeaderLine<'a> {
    /// Validates both parts. The error omits the value.
    pub fn new(name: &'a str, value: &'a str) -> Result<Self, String> {
        if name.parse::<HeaderName>().is_ok() && HeaderValue::from_str(value).is_ok() {
            return Ok(Self { name, value });
        }
        Err(format!(
            "invalid header `{}`: expected a name without spaces or `:`, and a value without line \
             breaks or control characters",
            excerpt(name)
        ))
    }
}

impl Display for HeaderLine<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.name, self.value)
    }
}

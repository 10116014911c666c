//! Extents of the lexemes that the pre-pass steps over and the formatter respaces.
//!
//! These functions only measure. Whether a lexeme is valid, and its meaning, is up to `hcl-rs`.
//!
//! Pure: no I/O, clock or randomness.

use crate::source::Span;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// An identifier or keyword.
    Word,
    Number,
    /// A bracket, operator or separator.
    Sign(&'static str),
    /// An opening quote, or `<<EOT` with its newline.
    OpenString,
    /// Literal text in a string.
    Text,
    /// A closing quote or heredoc marker.
    CloseString,
    /// `${` or `%{`, with an optional `~`.
    OpenSequence,
    /// `}` or `~}`.
    CloseSequence,
    Comment,
    Newline,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Lexeme {
    pub kind: Kind,
    pub span: Span,
}

/// Longest first, so that `==` is not taken for `=`.
const SIGNS: &[&str] = &[
    "...", "==", "!=", "<=", ">=", "=>", "&&", "||", "::", "{", "}", "[", "]", "(", ")", "=", "<",
    ">", "+", "-", "*", "/", "%", "!", ".", ",", "?", ":",
];

pub(super) fn sign(rest: &str) -> Option<&'static str> {
    let first = rest.as_bytes().first().filter(|byte| byte.is_ascii_punctuation())?;
    SIGNS.iter().copied().find(|sign| sign.as_bytes()[0] == *first && rest.starts_with(sign))
}

/// Returns the length of the identifier at the start of `rest`, or 0.
pub(super) fn word_length(rest: &str) -> usize {
    if !rest.starts_with(|c: char| c.is_alphabetic() || c == '_') {
        return 0;
    }
    let continues = |c: char| {
        c.is_ascii_alphanumeric() || c == '_' || c == '-' || !(c.is_ascii() || c.is_whitespace())
    };
    rest.find(|c| !continues(c)).unwrap_or(rest.len())
}

pub(super) fn digits_length(rest: &str) -> usize {
    rest.bytes().take_while(u8::is_ascii_digit).count()
}

/// Returns the length of the number at the start of `rest`, with its fraction and exponent.
pub(super) fn number_length(rest: &str) -> usize {
    let extend = |end: usize, prefixes: &[&str]| {
        let after = prefixes.iter().find_map(|prefix| rest[end..].strip_prefix(prefix));
        let after = after.filter(|after| digits_length(after) > 0);
        after.map_or(end, |after| rest.len() - after.len() + digits_length(after))
    };
    extend(extend(digits_length(rest), &["."]), &["e+", "e-", "E+", "E-", "e", "E"])
}

/// Returns the length of the comment at the start of `rest`, without a line's terminator.
pub(super) fn comment_length(rest: &str) -> Option<usize> {
    if rest.starts_with('#') || rest.starts_with("//") {
        return rest.lines().next().map(str::len);
    }
    Some(rest.strip_prefix("/*")?.find("*/")? + "/**/".len())
}

/// Returns the marker of the heredoc that opens at the start of `rest`, and the length of the
/// opening line with its newline.
pub(super) fn heredoc_opener(rest: &str) -> Option<(&str, usize)> {
    let after = rest.strip_prefix("<<")?;
    let after = after.strip_prefix('-').unwrap_or(after);
    let (marker, after) = after.split_at(word_length(after));
    let body = after.trim_start_matches(|c: char| c.is_whitespace() && c != '\n');
    let body = body.strip_prefix('\n').filter(|_| !marker.is_empty())?;
    Some((marker, rest.len() - body.len()))
}

/// Returns the length of the literal text before the next template sequence. In a quoted string
/// it ends before the closing quote or a newline, and otherwise after the first newline.
pub(super) fn text_length(rest: &str, is_quoted: bool) -> usize {
    let bytes = rest.as_bytes();
    let mut at = 0;
    loop {
        at += match &bytes[at..] {
            [] | [b'$' | b'%', b'{', ..] => return at,
            [b'"' | b'\n', ..] | [b'\r', b'\n', ..] if is_quoted => return at,
            [b'\n', ..] => return at + 1,
            [b'\\', escaped, ..] if is_quoted && *escaped != b'\n' => 2,
            [b'$', b'$', b'{', ..] | [b'%', b'%', b'{', ..] => 3,
            _ => 1,
        };
    }
}

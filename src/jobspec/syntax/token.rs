//! Tokens. Pure: no I/O, clock or randomness.

use crate::source::Span;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Identifier,
    Number,
    OpenQuote,
    CloseQuote,
    QuotedText,
    OpenHeredoc,
    CloseHeredoc,
    HeredocText,
    OpenValue,
    OpenControl,
    CloseTemplate,
    Newline,
    Sign(&'static str),
    End,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Token {
    pub kind: Kind,
    pub span: Span,
}

impl Token {
    pub(crate) fn is(&self, sign: &str) -> bool {
        matches!(self.kind, Kind::Sign(own) if own == sign)
    }
}

//! Diagnostics for job files: collection, source locations and terminal rendering.
//! Pure: no I/O, clock or randomness.

use std::fmt::Write as _;

use stead_sys::error::ErrorKind;

use super::source::{SourceLocation, SourceMap, Span};

/// Maximum number of stored diagnostics. Further ones are only counted.
const MAX_DIAGNOSTICS: usize = 50;

/// Diagnostic whose span has not been resolved to a line and column yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RawDiagnostic {
    /// Source span; `None` if the error concerns the whole input.
    pub span: Option<Span>,
    /// Category of the error.
    pub summary: String,
    /// Details, with the offending name and a remedy.
    pub detail: String,
}

/// Diagnostics in the order in which they were reported.
#[derive(Debug, Default)]
pub(crate) struct Diagnostics {
    list: Vec<RawDiagnostic>,
    dropped: usize,
}

impl Diagnostics {
    /// Adds a diagnostic, unless it is an exact duplicate.
    pub(crate) fn add(
        &mut self,
        span: Span,
        summary: impl Into<String>,
        detail: impl Into<String>,
    ) {
        self.push(RawDiagnostic {
            span: Some(span),
            summary: summary.into(),
            detail: detail.into(),
        });
    }

    /// Adds a diagnostic without a location.
    pub(crate) fn add_unlocated(&mut self, summary: impl Into<String>, detail: impl Into<String>) {
        self.push(RawDiagnostic { span: None, summary: summary.into(), detail: detail.into() });
    }

    pub(crate) fn push(&mut self, diagnostic: RawDiagnostic) {
        if self.list.contains(&diagnostic) {
            return;
        }
        if self.list.len() < MAX_DIAGNOSTICS {
            self.list.push(diagnostic);
        } else {
            self.dropped += 1;
        }
    }

    /// Returns whether further diagnostics are dropped, so that callers can skip costly formatting.
    pub(crate) fn is_full(&self) -> bool {
        self.list.len() >= MAX_DIAGNOSTICS
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Returns the number of stored diagnostics, for use as a mark in `split_off`.
    pub(crate) fn len(&self) -> usize {
        self.list.len()
    }

    /// Removes and returns the diagnostics added since `mark`, for `try`, `can` and conditionals.
    pub(crate) fn split_off(&mut self, mark: usize) -> Vec<RawDiagnostic> {
        self.list.split_off(mark.min(self.list.len()))
    }

    /// Resolves all spans and returns the final error.
    pub(crate) fn into_error(self, sources: &SourceMap) -> ParseError {
        let mut diagnostics: Vec<Diagnostic> = self
            .list
            .into_iter()
            .map(|diagnostic| Diagnostic {
                place: diagnostic.span.map(|span| sources.locate(span)),
                summary: diagnostic.summary,
                detail: diagnostic.detail,
            })
            .collect();
        if self.dropped > 0 {
            diagnostics.push(Diagnostic {
                place: None,
                summary: "Too many errors".to_owned(),
                detail: format!("{} more were found and are not shown.", self.dropped),
            });
        }
        ParseError { diagnostics }
    }
}

/// One error in a job file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Diagnostic {
    /// Source location; `None` if the error concerns the whole input.
    pub place: Option<SourceLocation>,
    /// Category of the error.
    pub summary: String,
    /// Details of the error.
    pub detail: String,
}

impl std::fmt::Display for Diagnostic {
    /// Uses Nomad's format, `file:line,column-column: summary; detail`, with `<nil>` for no
    /// location.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.place {
            Some(place) => write!(f, "{place}")?,
            None => f.write_str("<nil>")?,
        }
        write!(f, ": {}; {}", self.summary, self.detail)
    }
}

/// All errors found in a job file, in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ParseError {
    /// The diagnostics. Never empty.
    pub diagnostics: Vec<Diagnostic>,
}

impl ParseError {
    /// Creates an error with one diagnostic that has no location.
    pub fn nowhere(summary: impl Into<String>, detail: impl Into<String>) -> Self {
        let (summary, detail) = (summary.into(), detail.into());
        Self { diagnostics: vec![Diagnostic { place: None, summary, detail }] }
    }

    /// Returns the error class, which is always invalid input.
    pub fn kind(&self) -> ErrorKind {
        ErrorKind::Invalid
    }
}

impl std::fmt::Display for ParseError {
    /// Writes one line per diagnostic, as Nomad does.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (index, diagnostic) in self.diagnostics.iter().enumerate() {
            if index > 0 {
                f.write_str("\n")?;
            }
            write!(f, "{diagnostic}")?;
        }
        Ok(())
    }
}

impl std::error::Error for ParseError {}

/// Renders the diagnostics for a terminal, each with its source line and carets under the span.
///
/// ```text
/// web.hcl:3,13-17: Unsuitable value type; Unsuitable value: a number is required
///   3 |     count = "many"
///     |             ^^^^^^
/// ```
pub fn format_error(error: &ParseError) -> String {
    let mut out = String::new();
    for diagnostic in &error.diagnostics {
        let message = diagnostic.to_string();
        // Omit Nomad's `<nil>` location. Writing to a `String` cannot fail.
        let message = message.strip_prefix("<nil>: ").unwrap_or(&message);
        writeln!(out, "{}", printable(message)).unwrap_or_default();
        if let Some(place) = &diagnostic.place {
            underline(&mut out, place);
        }
    }
    out
}

fn underline(out: &mut String, place: &SourceLocation) {
    const WIDTH: usize = 160;
    if place.start.line == 0 {
        return;
    }
    let line: String = place.line.chars().take(WIDTH).collect();
    let number = place.start.line.to_string();
    let margin = " ".repeat(number.len());
    let before: String = line
        .chars()
        .take(place.start.column - 1)
        .map(|c| if c == '\t' { '\t' } else { ' ' })
        .collect();
    let remaining = line.chars().count().saturating_sub(place.start.column - 1);
    let marked = if place.end.line == place.start.line {
        place.end.column.saturating_sub(place.start.column)
    } else {
        remaining
    };
    let carets = "^".repeat(marked.clamp(1, remaining.max(1)));
    writeln!(out, "  {number} | {}", printable(&line)).unwrap_or_default();
    writeln!(out, "  {margin} | {before}{carets}").unwrap_or_default();
}

/// Replaces control characters and bidirectional overrides, so that input cannot manipulate the
/// terminal.
fn printable(text: &str) -> String {
    let hidden = |c: char| {
        c.is_control() && c != '\n' && c != '\t'
            || matches!(c, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    text.chars().map(|c| if hidden(c) { '\u{fffd}' } else { c }).collect()
}

//! Template errors with source locations. Pure: no I/O, clock or randomness.

use std::fmt;

/// Maximum length of an error's source excerpt, in characters.
const MAX_EXCERPT: usize = 120;

/// The phase in which an error occurred.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// A syntax error.
    Parse,
    /// A runtime error.
    Execute,
}

/// An error with its source location. It quotes the template and lookup keys, but never other
/// values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TemplateError {
    /// The phase in which the error occurred.
    pub stage: Stage,
    /// Name of the template.
    pub template: String,
    /// One-based line number.
    pub line: usize,
    /// One-based column, in characters.
    pub column: usize,
    /// Source of the expression that failed.
    pub excerpt: String,
    /// Description of the error.
    pub message: String,
}

impl fmt::Display for TemplateError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}: ", self.template, self.line, self.column)?;
        if !self.excerpt.is_empty() {
            write!(f, "at <{}>: ", self.excerpt)?;
        }
        f.write_str(&self.message)
    }
}

impl std::error::Error for TemplateError {}

/// A byte range of the template's source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Span {
    pub start: usize,
    pub end: usize,
}

impl Span {
    /// Creates an error located at this span of `source`.
    pub(super) fn error(
        self,
        stage: Stage,
        template: &str,
        source: &str,
        message: impl Into<String>,
    ) -> TemplateError {
        let before = source.get(..self.start).unwrap_or(source);
        let line = before.rsplit('\n').next().unwrap_or(before);
        let excerpt = match stage {
            Stage::Parse => "",
            Stage::Execute => source.get(self.start..self.end).unwrap_or(""),
        };
        let cut = excerpt.char_indices().nth(MAX_EXCERPT).map_or(excerpt.len(), |(at, _)| at);
        let more = if cut < excerpt.len() { "…" } else { "" };
        TemplateError {
            stage,
            template: template.to_owned(),
            line: before.matches('\n').count() + 1,
            column: line.chars().count() + 1,
            excerpt: format!("{}{more}", &excerpt[..cut]),
            message: message.into(),
        }
    }
}

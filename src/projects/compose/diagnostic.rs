//! Errors and warnings about a Compose file, with their source locations.

use std::fmt;
use std::sync::Arc;

/// A position in a file. The default is no position.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Location {
    /// The path, relative to the working directory if the file is below it.
    pub file: Arc<str>,
    /// Starts at 1. Zero stands for the whole file.
    pub line: usize,
    /// Starts at 1, and counts characters.
    pub column: usize,
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => f.write_str(&self.file),
            line => write!(f, "{}:{line}:{}", self.file, self.column),
        }
    }
}

/// The effect of a diagnostic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Severity {
    /// The project must not run.
    Error,
    /// The project runs, but not exactly as under Docker Compose.
    Warning,
}

/// A problem in a Compose file. It never quotes a value from the environment or an env file.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Diagnostic {
    /// Position of the key or value.
    pub location: Location,
    /// Whether the project can still run.
    pub severity: Severity,
    /// The problem.
    pub message: String,
    /// The fix or the alternative.
    pub hint: Option<String>,
}

impl Diagnostic {
    /// Creates an error.
    pub fn error(location: &Location, message: impl Into<String>) -> Self {
        let location = location.clone();
        Self { location, severity: Severity::Error, message: message.into(), hint: None }
    }

    /// Creates a warning.
    pub fn warning(location: &Location, message: impl Into<String>) -> Self {
        Self { severity: Severity::Warning, ..Self::error(location, message) }
    }

    /// Adds the fix or the alternative.
    #[must_use]
    pub fn with_hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }

    /// Whether the project must not run.
    pub fn is_error(&self) -> bool {
        self.severity == Severity::Error
    }
}

/// `file:line:column: error: message`, and the hint on a second line. Control characters are
/// escaped, so the text is safe for a terminal.
impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.location.file.is_empty() {
            write_escaped(f, &self.location.to_string())?;
            f.write_str(": ")?;
        }
        f.write_str(if self.is_error() { "error: " } else { "warning: " })?;
        write_escaped(f, &self.message)?;
        if let Some(hint) = &self.hint {
            f.write_str("\n  hint: ")?;
            write_escaped(f, hint)?;
        }
        Ok(())
    }
}

fn write_escaped(f: &mut fmt::Formatter<'_>, text: &str) -> fmt::Result {
    text.chars().try_for_each(|c| {
        if c.is_control() { write!(f, "{}", c.escape_default()) } else { write!(f, "{c}") }
    })
}

/// Turns the hint of an error's text into a clause, for a message that has its own hint.
pub(crate) fn inline_hint(text: &str) -> String {
    let (message, hint) = stead_sys::error::split_hint(text);
    hint.map_or_else(|| message.to_owned(), |hint| format!("{message}; {hint}"))
}

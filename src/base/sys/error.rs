//! The shared error type, error classes, and formatting of errors with their causes.
//!
//! Responses and stored records carry an error as the text `message; hint: remedy`. [`Error`] writes
//! that text, and only [`split_hint`] reads it.

use std::fmt::{self, Write as _};

const HINT_SEPARATOR: &str = "; hint: ";

/// Class of an error, from which the HTTP status and the exit code are derived.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ErrorKind {
    /// The input is invalid; a retry will not help.
    Invalid,
    /// The named object does not exist.
    NotFound,
    /// The object is not in the state that the request assumed.
    Conflict,
    /// The caller is not authorized.
    Denied,
    /// Temporary overload; a retry may succeed.
    Busy,
    /// A dependency is unreachable.
    Unavailable,
    /// An internal failure.
    Internal,
}

/// A failure with its class and its remedy. The message includes the causes.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
#[expect(clippy::error_impl_error, reason = "the workspace's shared error")]
pub struct Error {
    pub kind: ErrorKind,
    pub message: String,
    pub hint: Option<String>,
}

impl Error {
    /// Creates an error. A hint in `message`, as in the text of a remote cause, becomes its hint.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        let text = message.into();
        let (message, hint) = split_hint(&text);
        Self { kind, message: message.to_owned(), hint: hint.map(str::to_owned) }
    }

    /// Creates an error of the kind [`ErrorKind::Invalid`].
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Invalid, message)
    }

    /// Creates an error of the kind [`ErrorKind::NotFound`].
    pub fn not_found(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::NotFound, message)
    }

    /// Creates an error of the kind [`ErrorKind::Conflict`].
    pub fn conflict(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Conflict, message)
    }

    /// Creates an error of the kind [`ErrorKind::Unavailable`].
    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Unavailable, message)
    }

    /// Creates an error of the kind [`ErrorKind::Internal`].
    pub fn internal(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Internal, message)
    }

    /// Sets the remedy, and replaces that of the cause.
    #[must_use]
    pub fn hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }

    /// Puts `context` before the message, and keeps the kind and the hint.
    #[must_use]
    pub fn context(self, context: impl fmt::Display) -> Self {
        Self { message: format!("{context}: {}", self.message), ..self }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        self.hint.iter().try_for_each(|hint| write!(f, "{HINT_SEPARATOR}{hint}"))
    }
}

impl std::error::Error for Error {}

/// Splits the text of an error into its message and its hint.
pub fn split_hint(text: &str) -> (&str, Option<&str>) {
    text.split_once(HINT_SEPARATOR).map_or((text, None), |(message, hint)| (message, Some(hint)))
}

/// Formats several errors in the layout of Go's `multierror`, as Nomad does.
pub fn multierror(errors: &[String]) -> String {
    let noun = if errors.len() == 1 { "error" } else { "errors" };
    let lines: Vec<String> = errors.iter().map(|error| format!("\t* {error}\n")).collect();
    format!("{} {noun} occurred:\n{}\n", errors.len(), lines.concat())
}

/// Formats an error and its causes, outermost first, joined by `: `. Adjacent duplicates are
/// printed once.
pub fn chain(error: &(dyn std::error::Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut last = text.clone();
    let mut cause = error.source();
    while let Some(error) = cause {
        let next = error.to_string();
        if next != last {
            // Writing to a `String` cannot fail.
            write!(text, ": {next}").unwrap_or_default();
        }
        last = next;
        cause = error.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::{Error, chain};

    #[derive(Debug, thiserror::Error)]
    #[error("alloc 3f2a: start")]
    struct Outer(#[source] std::io::Error);

    #[test]
    fn a_hint_survives_context_and_the_wire() {
        let error = Error::conflict("it is full").hint("prune it").context("failed to save");
        assert_eq!(error.to_string(), "failed to save: it is full; hint: prune it");
        assert_eq!(Error::conflict(error.to_string()), error);
    }

    #[test]
    fn chain_includes_the_cause() {
        let error = Outer(std::io::Error::other("no such image"));
        assert_eq!(chain(&error), "alloc 3f2a: start: no such image");
    }
}

//! Error classes, and formatting of errors with their causes.

use std::error::Error;
use std::fmt::Write as _;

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

/// Formats several errors in the layout of Go's `multierror`, as Nomad does.
pub fn multierror(errors: &[String]) -> String {
    let noun = if errors.len() == 1 { "error" } else { "errors" };
    let lines: Vec<String> = errors.iter().map(|error| format!("\t* {error}\n")).collect();
    format!("{} {noun} occurred:\n{}\n", errors.len(), lines.concat())
}

/// Formats an error and its causes, outermost first, joined by `: `. Adjacent duplicates are
/// printed once.
pub fn chain(error: &(dyn Error + 'static)) -> String {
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
    use super::chain;

    #[derive(Debug, thiserror::Error)]
    #[error("alloc 3f2a: start")]
    struct Outer(#[source] std::io::Error);

    #[test]
    fn chain_includes_the_cause() {
        let error = Outer(std::io::Error::other("no such image"));
        assert_eq!(chain(&error), "alloc 3f2a: start: no such image");
    }
}

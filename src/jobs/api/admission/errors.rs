//! Error lists in the layout of Go's `multierror`, which Nomad's clients print and match.
//! Pure: no I/O, clock or randomness.

use std::fmt::Write as _;

use stead_sys::error;

/// Errors in the order in which they were found.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MultiError(Vec<String>);

impl MultiError {
    /// Adds an error.
    pub fn push(&mut self, text: impl Into<String>) {
        self.0.push(text.into());
    }

    /// Adds an error unless `holds` is true.
    pub(super) fn check(&mut self, holds: bool, text: impl FnOnce() -> String) {
        if !holds {
            self.0.push(text());
        }
    }

    /// Adds the errors of `part`, if any, as one nested error with the given prefix.
    pub(super) fn nest(&mut self, prefix: &str, part: &Self) {
        if !part.0.is_empty() {
            self.0.push(format!("{prefix}: {}", part.text()));
        }
    }

    /// Adds the errors of `part`, if any, as one nested error without a prefix.
    pub(super) fn nest_bare(&mut self, part: &Self) {
        if !part.0.is_empty() {
            self.0.push(part.text());
        }
    }

    /// Adds each error of `part` separately.
    pub(super) fn append(&mut self, part: Self) {
        self.0.extend(part.0);
    }

    /// Returns whether there are no errors.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the errors. A nested error is a multi-line string.
    pub fn list(&self) -> &[String] {
        &self.0
    }

    /// Formats the list as Nomad's multierror, including the trailing blank lines.
    pub fn text(&self) -> String {
        error::multierror(&self.0)
    }

    /// Formats the list as Nomad's `Warnings` response field. Empty if there are none.
    pub fn warnings(&self) -> String {
        if self.0.is_empty() {
            return String::new();
        }
        let plural = if self.0.len() == 1 { "" } else { "s" };
        let mut text = format!("{} warning{plural}:\n", self.0.len());
        for warning in &self.0 {
            // Writing to a `String` cannot fail.
            write!(text, "\n* {warning}").unwrap_or_default();
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::MultiError;

    #[test]
    fn nested_errors_use_nomads_layout() {
        let mut task = MultiError::default();
        task.push("Missing task driver");
        let mut job = MultiError::default();
        job.nest("Task t validation failed", &task);
        assert_eq!(
            job.text(),
            "1 error occurred:\n\t* Task t validation failed: 1 error occurred:\n\t* Missing task driver\n\n\n\n"
        );
        task.push("x");
        assert_eq!(task.warnings(), "2 warnings:\n\n* Missing task driver\n* x");
    }
}

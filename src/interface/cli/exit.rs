//! Result type of commands: an exit code, or a failure with a message and a hint.
//! Pure: no I/O, clock or randomness.

use stead_sys::error;

/// A command's error, printed to stderr.
#[derive(Debug)]
pub struct Failure {
    /// Error message.
    pub text: String,
    /// Suggested remedy, printed on its own line after `hint:`.
    pub hint: Option<String>,
    /// Process exit code.
    pub code: u8,
}

impl Failure {
    /// Creates a failure with exit code 1.
    pub fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), hint: None, code: 1 }
    }

    /// Creates a failure with the message `<context>: <error>: <causes>`.
    pub fn with_context(context: &str, error: &(dyn std::error::Error + 'static)) -> Self {
        Self::new(format!("{context}: {}", error::chain(error)))
    }

    /// Sets the exit code.
    #[must_use]
    pub fn code(mut self, code: u8) -> Self {
        self.code = code;
        self
    }

    /// Sets the hint.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }
}

/// The exit code of a command that ran to completion, or its failure.
pub type Outcome = Result<u8, Failure>;

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        Self::new(format!("{error:#}"))
    }
}

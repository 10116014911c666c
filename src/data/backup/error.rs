//! Errors of repository operations. They cross the worker's pipe and the API, so they are data.

use std::fmt::Display;

use serde::{Deserialize, Serialize};
use stead_sys::error::ErrorKind;
use stead_sys::node_api_error::NodeApiError;
use stead_sys::text::escape_controls;

use crate::target::{self, TargetError};

/// Longest message, in characters. Messages quote file names and the responses of servers.
const MAX_MESSAGE_CHARS: usize = 2000;
/// Number of files that a message names.
pub(crate) const MAX_NAMED: usize = 5;

/// Cause of an [`EngineError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Failure {
    /// The request or the target's settings are invalid.
    Invalid,
    /// The target does not respond.
    Unreachable,
    /// The target rejects the credentials, or writes.
    Denied,
    /// The target has no free space.
    Full,
    /// The recovery key does not open the repository.
    WrongKey,
    /// The target holds no repository.
    NotARepository,
    /// The target holds another repository than the expected one.
    OtherRepository,
    /// A file of the repository is missing or fails verification.
    Damaged,
    /// The snapshot, or the path in it, does not exist.
    NotFound,
    /// The worker reached its memory limit.
    OutOfMemory,
    /// A file on this host cannot be read or written.
    Local,
    /// Any other failure, such as a worker that was killed.
    Other,
}

/// Failure of a repository operation. `Display` omits the hint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct EngineError {
    /// The cause.
    pub failure: Failure,
    /// One line without secrets or control characters.
    pub message: String,
    /// The remedy.
    pub hint: Option<String>,
}

pub(crate) type Result<T> = std::result::Result<T, EngineError>;

impl EngineError {
    pub(crate) fn new(failure: Failure, message: impl Display) -> Self {
        Self { failure, message: one_line(&message.to_string()), hint: None }
    }

    pub(crate) fn with_hint(self, hint: &str) -> Self {
        Self { hint: Some(hint.to_owned()), ..self }
    }

    pub(crate) fn local(action: impl Display, cause: impl Display) -> Self {
        Self::new(Failure::Local, format!("failed to {action}: {cause}"))
    }

    pub(crate) fn damaged(detail: impl Display) -> Self {
        Self::new(Failure::Damaged, format!("the backup repository is damaged: {detail}"))
            .with_hint("check the target's storage, then run `stead backup repair`")
    }

    pub(crate) fn out_of_memory(limit_mb: u64) -> Self {
        let message = format!("the backup worker ran out of memory: its limit is {limit_mb} MB");
        Self::new(Failure::OutOfMemory, message)
            .with_hint("raise the memory limit, or exclude directories with very many files")
    }

    /// Returns the class of the error.
    pub fn kind(&self) -> ErrorKind {
        match self.failure {
            Failure::Invalid | Failure::WrongKey | Failure::Denied => ErrorKind::Invalid,
            Failure::Unreachable | Failure::Full => ErrorKind::Unavailable,
            Failure::NotARepository | Failure::OtherRepository => ErrorKind::Conflict,
            Failure::NotFound => ErrorKind::NotFound,
            Failure::Damaged | Failure::OutOfMemory | Failure::Local | Failure::Other => {
                ErrorKind::Internal
            }
        }
    }
}

impl From<TargetError> for EngineError {
    fn from(error: TargetError) -> Self {
        let failure = match error.failure {
            target::Failure::Invalid => Failure::Invalid,
            target::Failure::Unreachable => Failure::Unreachable,
            target::Failure::Denied | target::Failure::ReadOnly => Failure::Denied,
            target::Failure::Full => Failure::Full,
            // Files are read only after a listing or the index has named them.
            target::Failure::NotFound | target::Failure::Damaged => {
                return Self::damaged(error.message);
            }
            target::Failure::Other => Failure::Other,
        };
        Self { hint: error.hint, ..Self::new(failure, error.message) }
    }
}

impl From<EngineError> for NodeApiError {
    fn from(error: EngineError) -> Self {
        // Not through `Error`, whose hint would replace one that the message quotes.
        let hint = error.hint.as_ref().map(|hint| format!("; hint: {hint}")).unwrap_or_default();
        Self { kind: error.kind(), text: error.message + &hint }
    }
}

/// Shortens `text`, and escapes its control characters.
pub(crate) fn one_line(text: &str) -> String {
    let short: String = text.trim().chars().take(MAX_MESSAGE_CHARS).collect();
    escape_controls(&short, &[]).into_owned()
}

/// Maps an error about damaged or missing data to `None`.
pub(crate) fn unless_lost<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if matches!(error.failure, Failure::Damaged | Failure::NotFound) => Ok(None),
        result => result.map(Some),
    }
}

/// Names the first of `count` files, as in `` `a`, `b` and 3 more ``.
pub(crate) fn name_files(names: &[String], count: u64) -> String {
    let named: Vec<String> = names.iter().take(MAX_NAMED).map(|it| format!("`{it}`")).collect();
    let text = one_line(&named.join(", "));
    match count.saturating_sub(named.len() as u64) {
        0 => text,
        more => format!("{text} and {more} more"),
    }
}

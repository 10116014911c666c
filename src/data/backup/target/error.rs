//! Errors of a backup target.
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};
use stead_sys::error::ErrorKind;

/// The message of [`Failure::Full`].
pub(super) const FULL: &str = stead_model::reason::Symptom::TargetFull.text();

/// Class of a [`TargetError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Failure {
    /// The URL or the credentials are malformed.
    Invalid,
    /// The connection failed, or the server is temporarily unavailable. Only this class is retried.
    Unreachable,
    /// The server rejected the credentials, or its identity could not be verified.
    Denied,
    /// The disk or the quota is full.
    Full,
    /// The target can be read but not written.
    ReadOnly,
    /// A file or the bucket does not exist.
    NotFound,
    /// A file is shorter or longer than the repository allows.
    Damaged,
    /// Any other failure.
    Other,
}

/// Failure to parse, reach or use a target. It contains no secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct TargetError {
    /// Class of the error.
    pub failure: Failure,
    /// Description without the hint.
    pub message: String,
    /// Remedy, without the prefix `hint:`.
    pub hint: Option<String>,
}

impl TargetError {
    /// Returns an error with the default hint of its class.
    pub(super) fn new(failure: Failure, message: impl Into<String>) -> Self {
        let hint = match failure {
            Failure::Unreachable => Some("check the target's address and this node's network"),
            Failure::Full => Some("run `stead backup prune -now`, or add space to the target"),
            Failure::ReadOnly => Some("allow writes to the target"),
            Failure::Damaged => Some("run `stead backup check`"),
            Failure::Invalid | Failure::Denied | Failure::NotFound | Failure::Other => None,
        };
        Self { failure, message: message.into(), hint: hint.map(str::to_owned) }
    }

    pub(super) fn invalid(message: impl Into<String>) -> Self {
        Self::new(Failure::Invalid, message)
    }

    pub(super) fn too_short() -> Self {
        Self::new(Failure::Damaged, "the file is truncated")
    }

    pub(super) fn too_long() -> Self {
        Self::new(Failure::Damaged, "the file is larger than 1 GiB")
    }

    pub(super) fn with_hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }

    /// Returns the class for an HTTP status or exit code. A refusal by the target is not
    /// [`ErrorKind::Denied`], which refers to the caller's ACL token.
    pub fn kind(&self) -> ErrorKind {
        match self.failure {
            Failure::Invalid | Failure::Denied | Failure::ReadOnly => ErrorKind::Invalid,
            Failure::Unreachable | Failure::Full => ErrorKind::Unavailable,
            Failure::NotFound => ErrorKind::NotFound,
            Failure::Damaged | Failure::Other => ErrorKind::Internal,
        }
    }
}

//! The server's error type.

use stead_model::reason::Refusal;
use stead_raft::{MembershipError, ProposeError};
use stead_state::ApplyError;
use stead_sys::error::{ErrorKind, chain};
use stead_sys::node_api_error::NodeApiError;

use crate::secrets::KeyringError;

/// A failed server operation. The messages are Nomad's where clients match them.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ServerError {
    /// The object does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The object is not in the expected state.
    #[error("{0}")]
    Conflict(String),
    /// Another holder has locked the object.
    #[error("{0}")]
    Locked(String),
    /// The request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The caller is not authorized.
    #[error("{0}")]
    Denied(String),
    /// Encryption, decryption or signing failed.
    #[error(transparent)]
    Keyring(KeyringError),
    /// The command was not committed.
    #[error(transparent)]
    Propose(ProposeError),
    /// The membership change failed.
    #[error(transparent)]
    Members(MembershipError),
    /// The operation requires the leader, and this server is not the leader.
    #[error("{}", Refusal::NoLeader)]
    NoLeader,
}

impl ServerError {
    /// Returns the error class, which determines the HTTP status.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::NotFound(_) => ErrorKind::NotFound,
            Self::Conflict(_) | Self::Locked(_) => ErrorKind::Conflict,
            Self::Invalid(_) => ErrorKind::Invalid,
            Self::Denied(_) => ErrorKind::Denied,
            Self::Keyring(error) => error.kind(),
            Self::Propose(error) => error.kind(),
            Self::Members(error) => error.kind(),
            Self::NoLeader => ErrorKind::Unavailable,
        }
    }

    /// Whether retrying the same proposal may succeed.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(self, Self::Propose(error) if matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Busy))
    }

    pub(crate) fn job_not_found() -> Self {
        Self::NotFound("job not found".to_owned())
    }

    pub(crate) fn node_not_found() -> Self {
        Self::NotFound("node not found".to_owned())
    }
}

impl From<ApplyError> for ServerError {
    fn from(error: ApplyError) -> Self {
        match error {
            ApplyError::NotFound(text) => Self::NotFound(text),
            ApplyError::Conflict(text) => Self::Conflict(text),
            ApplyError::Locked(text) => Self::Locked(text),
            ApplyError::Invalid(text) => Self::Invalid(text),
        }
    }
}

impl From<ServerError> for NodeApiError {
    fn from(error: ServerError) -> Self {
        Self { kind: error.kind(), text: chain(&error) }
    }
}

//! ◇ Why something was not done.

use stead_raft::{MembershipError, ProposeError};
use stead_state::Refusal;
use stead_sys::error::Kind;

use crate::secrets::KeyringError;

/// Why something was not done. The texts are Nomad's where clients match them.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ServerError {
    /// What was named does not exist.
    #[error("{0}")]
    NotFound(String),
    /// It is in another state than was assumed.
    #[error("{0}")]
    Conflict(String),
    /// Another holds the lock on it.
    #[error("{0}")]
    Locked(String),
    /// It cannot be.
    #[error("{0}")]
    Invalid(String),
    /// Who asked may not.
    #[error("{0}")]
    Denied(String),
    /// It could not be sealed or opened.
    #[error(transparent)]
    Keyring(KeyringError),
    /// The servers could not agree on it.
    #[error(transparent)]
    Propose(ProposeError),
    /// They could not agree on who they are.
    #[error(transparent)]
    Members(MembershipError),
    /// This server does not lead, and only the leader can.
    #[error("No cluster leader")]
    NoLeader,
}

impl ServerError {
    /// What it means to who asked.
    pub fn kind(&self) -> Kind {
        match self {
            Self::NotFound(_) => Kind::NotFound,
            Self::Conflict(_) | Self::Locked(_) => Kind::Conflict,
            Self::Invalid(_) => Kind::Invalid,
            Self::Denied(_) => Kind::Denied,
            Self::Keyring(error) => error.kind(),
            Self::Propose(error) => error.kind(),
            Self::Members(error) => error.kind(),
            Self::NoLeader => Kind::Unavailable,
        }
    }

    /// Whether the same may be agreed on a moment later, though nobody does anything differently.
    pub(crate) fn may_pass(&self) -> bool {
        matches!(self, Self::Propose(error) if matches!(error.kind(), Kind::Unavailable | Kind::Busy))
    }

    pub(crate) fn job_not_found() -> Self {
        Self::NotFound("job not found".to_owned())
    }

    pub(crate) fn node_not_found() -> Self {
        Self::NotFound("node not found".to_owned())
    }
}

impl From<Refusal> for ServerError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::NotFound(text) => Self::NotFound(text),
            Refusal::Conflict(text) => Self::Conflict(text),
            Refusal::Locked(text) => Self::Locked(text),
            Refusal::Invalid(text) => Self::Invalid(text),
        }
    }
}

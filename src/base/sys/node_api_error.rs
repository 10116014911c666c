//! The error of a request to a node, which the client returns and the HTTP layer renders.

use crate::error::{Error, ErrorKind};

/// Failure of a request to a node's API.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub struct NodeApiError {
    /// Determines the HTTP status.
    pub kind: ErrorKind,
    /// Human-readable message. Nomad's text where clients match on it.
    pub text: String,
}

impl From<Error> for NodeApiError {
    fn from(error: Error) -> Self {
        Self { kind: error.kind, text: error.to_string() }
    }
}

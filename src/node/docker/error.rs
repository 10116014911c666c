//! Errors of requests. Pure: no I/O, clock or randomness.

use http::StatusCode;

/// A failed request. Clients match the texts that are Docker's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ApiError {
    #[error(
        "stead's Docker API is read-only; hint: manage tasks with `stead job` and `stead alloc`"
    )]
    ReadOnly,
    #[error("stead's Docker API does not reveal the files or processes of containers")]
    Withheld,
    #[error("No such {0}: {1}")]
    NoSuch(&'static str, String),
    #[error("network {0} not found")]
    NoNetwork(String),
    #[error("page not found")]
    NoRoute,
    #[error("This node is not a swarm manager.")]
    NoSwarm,
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    Internal(String),
}

impl ApiError {
    pub(crate) fn status(&self) -> StatusCode {
        match self {
            Self::ReadOnly | Self::Withheld => StatusCode::FORBIDDEN,
            Self::NoSuch(..) | Self::NoNetwork(_) | Self::NoRoute => StatusCode::NOT_FOUND,
            Self::NoSwarm => StatusCode::SERVICE_UNAVAILABLE,
            Self::Invalid(_) => StatusCode::BAD_REQUEST,
            Self::Internal(_) => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }
}

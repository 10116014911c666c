//! The error type of a login.

/// A failed login. The message is shown to callers without a token, so it contains no secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    /// The request is invalid, or does not fit the auth method.
    #[error("{0}")]
    Invalid(String),
    /// The caller's credential was rejected.
    #[error("{0}")]
    Rejected(String),
    /// The provider is unreachable, or its response is invalid.
    #[error("{0}")]
    Provider(String),
}

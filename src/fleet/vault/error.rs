//! The error type. Pure: no I/O, clock or randomness.

use stead_sys::error::ErrorKind;
use stead_sys::http_client::ClientBuildError;

/// Failure of a request to Vault.
#[derive(Debug, thiserror::Error)]
#[expect(clippy::error_impl_error, reason = "the only error type of the crate")]
pub enum Error {
    /// The configured address cannot be parsed. It is not quoted, because it may hold a password.
    #[error("invalid Vault address: expected an http://, https:// or unix:// URL")]
    Address,
    /// A path cannot be part of a URL, or a token or namespace cannot be part of a header.
    #[error("{0}")]
    Input(String),
    /// A certificate or key cannot be loaded.
    #[error("failed to set up TLS for Vault")]
    Tls(#[source] ClientBuildError),
    /// The request failed, or the response was cut off.
    #[error("failed to reach Vault: {0}")]
    Unreachable(String),
    /// The response has an error status.
    #[error("Vault responded with status {status}: {message}")]
    Status {
        /// HTTP status.
        status: u16,
        /// Start of Vault's messages.
        message: String,
    },
    /// The body is too long, or is not a Vault response.
    #[error("invalid response from Vault: {0}")]
    Response(String),
}

impl Error {
    /// Returns the class of the error. A sealed Vault is `Unavailable`.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Input(_) | Self::Status { status: 400 | 405, .. } => ErrorKind::Invalid,
            Self::Status { status: 401 | 403, .. } => ErrorKind::Denied,
            Self::Status { status: 404, .. } => ErrorKind::NotFound,
            Self::Status { status: 412 | 429, .. } => ErrorKind::Busy,
            Self::Address
            | Self::Tls(_)
            | Self::Unreachable(_)
            | Self::Status { .. }
            | Self::Response(_) => ErrorKind::Unavailable,
        }
    }

    /// Returns whether the same request may succeed later.
    pub fn is_transient(&self) -> bool {
        matches!(self.kind(), ErrorKind::Unavailable | ErrorKind::Busy)
    }

    /// Returns whether Vault reports that the token has expired or was revoked. Older versions
    /// report only that permission is denied.
    pub fn is_invalid_token(&self) -> bool {
        matches!(self, Self::Status { status: 403, message } if message.contains("invalid token"))
    }
}

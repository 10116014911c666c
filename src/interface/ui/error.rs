//! The error of a page or an action, in the form in which the user sees it.

use stead_model::reason::Refusal;

use axum::http::StatusCode;

/// Result of a handler.
pub(crate) type Result<T> = std::result::Result<T, UiError>;

/// A failed request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(crate) struct UiError {
    pub(crate) status: StatusCode,
    pub(crate) message: String,
    /// The remedy, or the missing permission.
    pub(crate) hint: Option<String>,
}

impl UiError {
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, message: message.into(), hint: None }
    }

    /// Returns the error for invalid input.
    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    pub(crate) fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, message)
    }

    pub(crate) fn internal(message: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, message)
    }

    pub(crate) fn hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }

    /// Returns the cause that the API has reported, if it is a known one.
    pub(crate) fn refusal(&self) -> Option<Refusal> {
        Refusal::of(&self.message)
    }

    /// Whether the token is invalid or lacks a permission.
    pub(crate) fn is_denied(&self) -> bool {
        matches!(self.status, StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED)
    }

    pub(crate) fn is_not_found(&self) -> bool {
        self.status == StatusCode::NOT_FOUND
    }
}

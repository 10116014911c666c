//! The error of a page or an action, in the form in which the user sees it.

use stead_model::reason::Refusal;

use axum::http::StatusCode;

use crate::html::format;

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

    /// Words the error for display. `role` is the caller's, unless that is an Admin or a token with
    /// policies of its own, whose holder needs the name of the missing capability.
    pub(crate) fn shown(&self, role: Option<&str>) -> Self {
        let plain = |text: &str| text.replace("a management token", "the Admin role");
        let mut hint = self.hint.as_deref().map(plain);
        if let Some(role) = role.filter(|_| self.status == StatusCode::FORBIDDEN && hint.is_some())
        {
            let reason = hint.filter(|it| !it.starts_with("requires "));
            let own =
                format!("Your role is {role}. Ask an Admin to do this, or to change your role.");
            hint = Some(reason.into_iter().chain([own]).collect::<Vec<_>>().join("\n"));
        }
        Self { status: self.status, message: format::cause_first(&plain(&self.message)), hint }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_the_role_instead_of_the_capability() {
        let error =
            UiError::new(StatusCode::FORBIDDEN, "Permission denied").hint("requires `read-logs`");
        assert!(error.shown(Some("Viewer")).hint.unwrap().starts_with("Your role is Viewer."));
        assert_eq!(error.shown(None), error);
    }
}

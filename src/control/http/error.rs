//! Maps errors to status codes and Nomad's plain-text messages.

use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use stead_model::acl::Denied;
use stead_server::ServerError;
use stead_sys::error::{self, ErrorKind};

use super::forwarder::ForwardError;
use super::node_api::NodeApiError;

/// An error response.
#[derive(Debug)]
pub(crate) struct HttpError {
    status: StatusCode,
    text: String,
    /// Detail that Nomad does not send, returned in the `X-Stead-Reason` header.
    reason: Option<String>,
}

/// Carries the reason for a denial. It is a header because clients match the body text.
const REASON: HeaderName = HeaderName::from_static("x-stead-reason");
/// Reason sent by a server that has stopped waiting for a leader.
const QUORUM_LOST: &str = "lost";

/// Returns whether another agent rejected a forwarded request because its cluster has lost quorum.
pub fn is_quorum_lost<T>(response: &Response<T>) -> bool {
    response.headers().get(REASON).is_some_and(|reason| reason == QUORUM_LOST)
}

impl HttpError {
    fn new(status: StatusCode, text: impl Into<String>) -> Self {
        Self { status, text: text.into(), reason: None }
    }

    /// Uses Nomad's status for the error kind. Server errors, including an invalid job, are 500 by
    /// default. Requests that the HTTP layer itself rejects use [`HttpError::bad_request`].
    pub(crate) fn nomad(kind: ErrorKind, text: impl Into<String>) -> Self {
        let status = match kind {
            ErrorKind::Invalid | ErrorKind::Conflict | ErrorKind::Internal => {
                StatusCode::INTERNAL_SERVER_ERROR
            }
            ErrorKind::NotFound => StatusCode::NOT_FOUND,
            ErrorKind::Denied => StatusCode::FORBIDDEN,
            ErrorKind::Busy | ErrorKind::Unavailable => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self::new(status, text)
    }

    /// Uses the conventional status for the error kind. For routes that Nomad does not have.
    pub(crate) fn standard(kind: ErrorKind, text: impl Into<String>) -> Self {
        let status = match kind {
            ErrorKind::Invalid => StatusCode::BAD_REQUEST,
            ErrorKind::NotFound => StatusCode::NOT_FOUND,
            ErrorKind::Conflict => StatusCode::CONFLICT,
            ErrorKind::Denied => StatusCode::FORBIDDEN,
            ErrorKind::Busy | ErrorKind::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            ErrorKind::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self::new(status, text)
    }

    /// Returns whether the status is 401 or 403.
    pub(crate) fn is_denial(&self) -> bool {
        matches!(self.status, StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED)
    }

    pub(crate) fn is_conflict(&self) -> bool {
        self.status == StatusCode::CONFLICT
    }

    pub(crate) fn status(&self) -> StatusCode {
        self.status
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// 403, with the text that clients match.
    pub(crate) fn denied(denied: &Denied) -> Self {
        let reason = Some(denied.to_string());
        Self { reason, ..Self::nomad(ErrorKind::Denied, "Permission denied") }
    }

    /// A refusal by `control`. Nomad has none, so the text can have the reason.
    pub(crate) fn reserved(Denied(reason): Denied) -> Self {
        Self::nomad(ErrorKind::Denied, format!("Permission denied: {reason}"))
    }

    /// Relays an error response from another agent.
    pub(crate) fn relayed(status: StatusCode, headers: &HeaderMap, text: String) -> Self {
        let reason = headers.get(REASON).and_then(|reason| reason.to_str().ok());
        Self { status, text, reason: reason.map(str::to_owned) }
    }

    /// Uses the error's message and its chain of causes.
    pub(crate) fn from_error(kind: ErrorKind, error: &(dyn std::error::Error + 'static)) -> Self {
        Self::nomad(kind, error::chain(error))
    }

    /// Changes the status to 500.
    pub(crate) fn into_internal(self) -> Self {
        Self { status: StatusCode::INTERNAL_SERVER_ERROR, ..self }
    }

    /// Changes the status to 404.
    pub(crate) fn into_not_found(self) -> Self {
        Self { status: StatusCode::NOT_FOUND, ..self }
    }

    /// 404 with an empty body, for an unknown path.
    pub(crate) fn unknown_path() -> Self {
        Self::new(StatusCode::NOT_FOUND, "")
    }

    /// 400: the request is malformed.
    pub(crate) fn bad_request(text: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, text)
    }

    /// 404 with a message.
    pub(crate) fn not_found(text: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, text)
    }

    /// 401: the request has no token.
    pub(crate) fn unauthorized() -> Self {
        Self::new(StatusCode::UNAUTHORIZED, "Unauthorized")
    }

    /// 401: the credential in a login request is invalid.
    pub(crate) fn rejected_credential(text: String) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, text)
    }

    /// 405, with Nomad's text.
    pub(crate) fn invalid_method() -> Self {
        Self::new(StatusCode::METHOD_NOT_ALLOWED, "Invalid method")
    }

    /// 415: the requested format is not available.
    pub(crate) fn unsupported_media_type(text: impl Into<String>) -> Self {
        Self::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, text)
    }

    /// 421: the request was not executed and can be retried on another server. Sent only to agents.
    pub(crate) fn misdirected(text: String, is_lost: bool) -> Self {
        let reason = is_lost.then(|| QUORUM_LOST.to_owned());
        Self { reason, ..Self::new(StatusCode::MISDIRECTED_REQUEST, text) }
    }

    /// 501: the feature is not implemented.
    pub(crate) fn unsupported_feature(feature: &str) -> Self {
        Self::not_implemented(format!("{feature}: not supported in this version"))
    }

    /// 501: this agent lacks the role or edition that the route needs.
    pub(crate) fn not_implemented(text: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_IMPLEMENTED, text)
    }
}

/// Maps a failed write. As in Nomad, "not found" is a 500 too.
impl From<ServerError> for HttpError {
    fn from(error: ServerError) -> Self {
        if let ServerError::Locked(text) = error {
            return Self::standard(ErrorKind::Conflict, text);
        }
        match error.kind() {
            ErrorKind::NotFound => Self::from_error(ErrorKind::Internal, &error),
            kind => Self::from_error(kind, &error),
        }
    }
}

/// Maps a failure to forward the request.
impl From<ForwardError> for HttpError {
    fn from(error: ForwardError) -> Self {
        Self::from_error(ErrorKind::Unavailable, &error)
    }
}

/// Uses the conventional status. Nomad's routes use [`HttpError::nomad`] instead.
impl From<NodeApiError> for HttpError {
    fn from(error: NodeApiError) -> Self {
        Self::standard(error.kind, error.text)
    }
}

impl IntoResponse for HttpError {
    fn into_response(self) -> Response {
        if self.text.is_empty() {
            return self.status.into_response();
        }
        let kind = [(header::CONTENT_TYPE, "text/plain; charset=utf-8")];
        let mut response = (self.status, kind, self.text).into_response();
        let reason = self.reason.and_then(|reason| HeaderValue::from_str(&reason).ok());
        if let Some(reason) = reason {
            response.headers_mut().insert(REASON, reason);
        }
        response
    }
}

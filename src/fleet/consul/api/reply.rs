//! Error responses, which are plain text as in Consul. Pure: no I/O, clock or randomness.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};

pub(super) type Reply = Result<Response, Failure>;

/// An error response.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) status: StatusCode,
    pub(super) text: String,
}

impl Failure {
    pub(super) fn new(status: StatusCode, text: impl Into<String>) -> Self {
        Self { status, text: text.into() }
    }

    pub(super) fn bad_request(text: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, text)
    }

    /// 403, starting with the text that Consul's clients match.
    pub(super) fn denied(reason: &str) -> Self {
        Self::new(StatusCode::FORBIDDEN, format!("Permission denied: {reason}"))
    }

    pub(super) fn internal(text: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, text)
    }

    /// The servers answered a query with the result of another kind of query.
    pub(super) fn mismatch() -> Self {
        Self::internal("failed to read the catalog: the servers sent an unexpected result")
    }

    pub(super) fn unsupported(reason: &str) -> Self {
        let text = format!("stead's Consul-compatible API does not support this: {reason}");
        Self::new(StatusCode::NOT_IMPLEMENTED, text)
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        (self.status, self.text).into_response()
    }
}

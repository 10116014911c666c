//! ◇ From a kind of error to a status code and Nomad's plain text; no other file knows a status code.

use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use stead_model::acl::Denied;
use stead_server::ServerError;
use stead_sys::error::{self, Kind};

use super::middleware::forward::Unanswered;

/// What is answered instead of what was asked for.
#[derive(Debug)]
pub(crate) struct HttpError {
    status: StatusCode,
    text: String,
    /// More than Nomad says.
    reason: Option<String>,
}

/// Why a request was denied: clients match the text, so this goes beside it.
const REASON: HeaderName = HeaderName::from_static("x-stead-reason");
/// The reason of a server that has waited for a leader as long as is of use.
const LOST: &str = "lost";

/// Whether another agent could not help because there is no leader, for all that it can know.
pub fn says_lost<T>(refused: &Response<T>) -> bool {
    refused.headers().get(REASON).is_some_and(|reason| reason == LOST)
}

impl HttpError {
    fn new(status: StatusCode, text: impl Into<String>) -> Self {
        Self { status, text: text.into(), reason: None }
    }

    /// With the code of that kind. Nomad: what the servers refuse is 500 unless they said otherwise, so an
    /// invalid job is; what the HTTP layer itself refuses is 400 ([`HttpError::bad_request`]).
    pub(crate) fn of(kind: Kind, text: impl Into<String>) -> Self {
        let status = match kind {
            Kind::Invalid | Kind::Conflict | Kind::Internal => StatusCode::INTERNAL_SERVER_ERROR,
            Kind::NotFound => StatusCode::NOT_FOUND,
            Kind::Denied => StatusCode::FORBIDDEN,
            Kind::Busy | Kind::Unavailable => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self::new(status, text)
    }

    /// With the code that says what it is, on routes that Nomad does not have.
    pub(crate) fn ours(kind: Kind, text: impl Into<String>) -> Self {
        let status = match kind {
            Kind::Invalid => StatusCode::BAD_REQUEST,
            Kind::NotFound => StatusCode::NOT_FOUND,
            Kind::Conflict => StatusCode::CONFLICT,
            Kind::Denied => StatusCode::FORBIDDEN,
            Kind::Busy | Kind::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            Kind::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self::new(status, text)
    }

    /// Whether who asked may not have it.
    pub(crate) fn is_denial(&self) -> bool {
        matches!(self.status, StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED)
    }

    /// What is said.
    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// 403, in the words that clients match.
    pub(crate) fn denied(denied: &Denied) -> Self {
        let reason = Some(denied.to_string());
        Self { reason, ..Self::of(Kind::Denied, "Permission denied") }
    }

    /// What another agent answered instead.
    pub(crate) fn passed_on(status: StatusCode, headers: &HeaderMap, text: String) -> Self {
        let reason = headers.get(REASON).and_then(|reason| reason.to_str().ok());
        Self { status, text, reason: reason.map(str::to_owned) }
    }

    /// An error of another room, with its causes.
    pub(crate) fn from_error(kind: Kind, error: &(dyn std::error::Error + 'static)) -> Self {
        Self::of(kind, error::chain(error))
    }

    /// What the servers refuse to write. Nomad: 500, also when something is not there.
    #[expect(clippy::needless_pass_by_value, reason = "as `map_err` gives it")]
    pub(crate) fn refused(error: ServerError) -> Self {
        match error.kind() {
            Kind::NotFound => Self::from_error(Kind::Internal, &error),
            kind => Self::from_error(kind, &error),
        }
    }

    /// That another agent did not answer.
    #[expect(clippy::needless_pass_by_value, reason = "as `map_err` gives it")]
    pub(crate) fn unanswered(error: Unanswered) -> Self {
        Self::from_error(Kind::Unavailable, &error)
    }

    /// The same text as 500.
    pub(crate) fn into_internal(self) -> Self {
        Self { status: StatusCode::INTERNAL_SERVER_ERROR, ..self }
    }

    /// The same text as 404.
    pub(crate) fn into_missing(self) -> Self {
        Self { status: StatusCode::NOT_FOUND, ..self }
    }

    /// 404 without a word, as a path that leads nowhere.
    pub(crate) fn nowhere() -> Self {
        Self::new(StatusCode::NOT_FOUND, "")
    }

    /// 400: the request itself cannot be understood.
    pub(crate) fn bad_request(text: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, text)
    }

    /// 404 with a text.
    pub(crate) fn not_found(text: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, text)
    }

    /// 401: nobody said who asks.
    pub(crate) fn unauthorized() -> Self {
        Self::new(StatusCode::UNAUTHORIZED, "Unauthorized")
    }

    /// 405, as Nomad says it.
    pub(crate) fn method() -> Self {
        Self::new(StatusCode::METHOD_NOT_ALLOWED, "Invalid method")
    }

    /// 415: it is not told in that form.
    pub(crate) fn unsupported(text: impl Into<String>) -> Self {
        Self::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, text)
    }

    /// 421: nothing was done, and another agent may know better. Said to agents only.
    pub(crate) fn misdirected(text: String, is_lost: bool) -> Self {
        let reason = is_lost.then(|| LOST.to_owned());
        Self { reason, ..Self::new(StatusCode::MISDIRECTED_REQUEST, text) }
    }

    /// 501: a later version will.
    pub(crate) fn later(what: &str) -> Self {
        Self::not_here(format!("{what}: not possible in this version"))
    }

    /// 501: this agent is no client, or no server.
    pub(crate) fn not_here(text: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_IMPLEMENTED, text)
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

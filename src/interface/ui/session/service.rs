//! The UI's connection to the users and sessions on the servers.

use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;

use axum::http::StatusCode;
use futures::future::BoxFuture;
use stead_sys::error::ErrorKind;
use stead_view::account::{SessionCall, SessionReply};

use crate::error::UiError;

type Reply = BoxFuture<'static, Result<SessionReply, (ErrorKind, String)>>;
type Handler = dyn Fn(SessionCall) -> Reply + Send + Sync;

/// Sends calls with the agent's own authority. The default fails each, which leaves only logins
/// with a token, on one agent.
#[derive(Clone, Default)]
pub struct SessionService(Option<Arc<Handler>>);

// `Settings` was released with these traits. The sessions themselves are on the servers.
impl UnwindSafe for SessionService {}
impl RefUnwindSafe for SessionService {}

stead_sys::redacted_debug!(SessionService = "SessionService");

impl SessionService {
    pub fn new(handler: impl Fn(SessionCall) -> Reply + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(handler)))
    }

    /// An error has the status 503 if the servers could not decide.
    pub(crate) async fn call(&self, call: SessionCall) -> Result<SessionReply, UiError> {
        let handler =
            self.0.as_ref().ok_or_else(|| UiError::not_found("This agent has no users."))?;
        handler(call).await.map_err(|(kind, text)| {
            let status = match kind {
                ErrorKind::Unavailable | ErrorKind::Internal => StatusCode::SERVICE_UNAVAILABLE,
                ErrorKind::Busy => StatusCode::TOO_MANY_REQUESTS,
                ErrorKind::Invalid
                | ErrorKind::NotFound
                | ErrorKind::Conflict
                | ErrorKind::Denied => StatusCode::BAD_REQUEST,
            };
            UiError::new(status, text)
        })
    }
}

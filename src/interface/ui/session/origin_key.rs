//! A second credential that changes, secrets and terminals need besides the cookie.
//!
//! Browsers send a cookie to every port of a host, so a job with a port on the UI's address can
//! obtain the session ID. They do separate local storage by port. The key is sent once, at login,
//! and kept there. It depends on the token, so the cookie alone cannot derive it.

use axum::http::StatusCode;
use stead_model::acl::Secret;

use super::id::SessionId;
use crate::context::Context;
use crate::error::{Result, UiError};

/// Request header that carries the key.
pub(crate) const HEADER: &str = "x-stead-origin-key";

pub(super) fn derive(id: &SessionId, token: &Secret) -> String {
    id.derive_text(&format!("origin key {}", token.reveal()))
}

/// Fails if the session has a login and `presented` is not its key.
pub(crate) fn check(cx: &Context, presented: &str) -> Result<()> {
    let Some(token) = &cx.session.token else { return Ok(()) };
    if Secret::from(derive(&cx.session.id, token)).is(presented) {
        return Ok(());
    }
    Err(UiError::new(StatusCode::FORBIDDEN, "This browser no longer has the key of its login.")
        .hint("Log in again in another tab, then retry here."))
}

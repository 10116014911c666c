//! Login sessions.
//!
//! The cookie is a random ID and never a token, so it is useless for the API and a logout revokes
//! it. A visitor without a login has an ID too, from which the CSRF token is derived.

pub(crate) mod cookie;
pub(crate) mod csrf;
mod id;
pub(crate) mod origin_key;
mod site_key;
mod store;

use std::path::PathBuf;

use axum::http::{HeaderMap, HeaderValue};
use stead_model::acl::Secret;
use stead_sys::clock;

use self::id::SessionId;
pub use self::site_key::SiteKey;
use self::store::Store;
use crate::context::Context;
use crate::error::Result;

const COOKIE: &str = "session";
/// Time from login until a session expires. It ends earlier if its token does.
const LIFETIME_SECS: i64 = 7 * 24 * 3_600;

/// The session of one request.
#[derive(Debug, Clone)]
pub(crate) struct Session {
    id: SessionId,
    /// Whether the browser does not have the ID yet.
    is_new: bool,
    /// `None` without a login.
    pub(crate) token: Option<Secret>,
}

impl Session {
    /// Returns a secret that is derived from the session ID, and differs for each `purpose`.
    pub(crate) fn derive(&self, purpose: &str) -> String {
        self.id.derive_text(purpose)
    }

    /// Returns the `Set-Cookie` value for a new visitor.
    pub(crate) fn new_cookie(&self, cx: &Context) -> Option<HeaderValue> {
        self.is_new.then(|| cookie::set(cx, COOKIE, &self.id.encode(), LIFETIME_SECS))
    }
}

/// The credentials of a new session.
pub(crate) struct Login {
    /// The `Set-Cookie` value.
    pub(crate) cookie: HeaderValue,
    pub(crate) origin_key: String,
}

/// The sessions of this agent.
#[derive(Debug)]
pub(crate) struct Sessions(Store);

fn now_secs() -> i64 {
    clock::unix_nanos() / 1_000_000_000
}

impl Sessions {
    pub(crate) fn new(file: PathBuf) -> Self {
        Self(Store::new(file))
    }

    /// Returns the session of a request, or a new one without a login.
    pub(crate) async fn resolve(&self, headers: &HeaderMap) -> Result<Session> {
        let Some(id) = cookie::get(headers, COOKIE).and_then(SessionId::decode) else {
            return Ok(Session { id: SessionId::random()?, is_new: true, token: None });
        };
        let token = self.0.token(&id, now_secs()).await;
        Ok(Session { id, is_new: false, token })
    }

    /// Returns false if the session had a login that has since ended. Streams poll this.
    pub(crate) async fn is_active(&self, session: &Session) -> bool {
        session.token.is_none() || self.0.token(&session.id, now_secs()).await.is_some()
    }

    /// Replaces the request's session with one for `token`, which the caller has verified.
    pub(crate) async fn log_in(&self, cx: &Context, token: &Secret) -> Result<Login> {
        // A new ID, in case another party chose the old one.
        let (id, now) = (SessionId::random()?, now_secs());
        self.0.remove(&cx.session.id).await;
        self.0.insert(&id, token, now + LIFETIME_SECS, now).await?;
        let cookie = cookie::set(cx, COOKIE, &id.encode(), LIFETIME_SECS);
        Ok(Login { cookie, origin_key: origin_key::derive(&id, token) })
    }

    /// Ends the request's session. Returns the `Set-Cookie` value.
    pub(crate) async fn log_out(&self, cx: &Context) -> HeaderValue {
        self.0.remove(&cx.session.id).await;
        cookie::set(cx, COOKIE, "", 0)
    }
}

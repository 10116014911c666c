//! Login sessions.
//!
//! The cookie is a random ID and never a token, so it is useless for the API and a logout revokes
//! it. A visitor without a login has an ID too, from which the CSRF token is derived.
//!
//! The servers store the sessions (`service`), so every agent accepts them. `store` is the fallback.

pub(crate) mod cookie;
pub(crate) mod csrf;
mod id;
pub(crate) mod origin_key;
mod service;
mod site_key;
mod store;

use std::path::PathBuf;

use axum::http::{HeaderMap, HeaderValue, StatusCode};
use stead_model::acl::Secret;
use stead_sys::clock;
use stead_view::account::{Credential, SESSION_SECS, SessionCall, SessionReply, Visitor};

use self::id::SessionId;
pub use self::service::SessionService;
pub use self::site_key::SiteKey;
use self::store::Store;
use crate::context::Context;
use crate::error::{Result, UiError};

const COOKIE: &str = "session";
/// Marks a browser in which a user has logged in, so that strangers cannot use up its attempts.
const DEVICE_COOKIE: &str = "device";
const DEVICE_SECS: i64 = 365 * 24 * 3_600;

/// The session of one request.
#[derive(Debug, Clone)]
pub(crate) struct Session {
    id: SessionId,
    /// Whether the browser does not have the ID yet.
    is_new: bool,
    /// Whether the servers store the session.
    is_shared: bool,
    /// The reason why it is unknown whether the browser is logged in.
    pub(crate) failure: Option<UiError>,
    /// `None` without a login.
    pub(crate) token: Option<Secret>,
}

impl Session {
    /// Returns the key under which the servers store the session.
    pub(crate) fn key(&self) -> Secret {
        key(&self.id)
    }

    /// Returns a secret that is derived from the session ID, and differs for each `purpose`.
    pub(crate) fn derive(&self, purpose: &str) -> String {
        self.id.derive_text(purpose)
    }

    /// Returns the `Set-Cookie` value for a new visitor.
    pub(crate) fn new_cookie(&self, cx: &Context) -> Option<HeaderValue> {
        self.is_new.then(|| cookie::set(cx, COOKIE, &self.id.encode(), SESSION_SECS))
    }
}

fn key(id: &SessionId) -> Secret {
    id.derive_text("cluster").into()
}

/// The credentials of a new session.
pub(crate) struct Login {
    /// The `Set-Cookie` values.
    pub(crate) cookies: Vec<HeaderValue>,
    pub(crate) origin_key: String,
}

#[derive(Debug)]
pub(crate) struct Sessions {
    shared: SessionService,
    local: Store,
}

fn now_secs() -> i64 {
    clock::unix_nanos() / 1_000_000_000
}

impl Sessions {
    pub(crate) fn new(shared: SessionService, file: PathBuf) -> Self {
        Self { shared, local: Store::new(file) }
    }

    pub(crate) async fn has_users(&self) -> bool {
        self.shared.call(SessionCall::HasUsers).await == Ok(SessionReply::HasUsers(true))
    }

    /// Returns the session of a request, or a new one without a login.
    pub(crate) async fn resolve(&self, headers: &HeaderMap) -> Result<Session> {
        Ok(match cookie::get(headers, COOKIE).and_then(SessionId::decode) {
            Some(id) => self.find(id).await,
            None => Session {
                id: SessionId::random()?,
                is_new: true,
                is_shared: false,
                failure: None,
                token: None,
            },
        })
    }

    async fn find(&self, id: SessionId) -> Session {
        let token = self.local.token(&id, now_secs()).await;
        let mut session = Session { id, is_new: false, is_shared: false, failure: None, token };
        if session.token.is_none() {
            match self.shared.call(SessionCall::Find(session.key())).await {
                Ok(reply) => session.token = reply.token(),
                // An earlier release on the leader has no sessions.
                Err(error) if matches!(error.status.as_u16(), 400 | 404) => {}
                // The cause may name the servers, and the caller may be anyone.
                Err(_) => {
                    let text = "This agent cannot reach its servers.";
                    session.failure = Some(UiError::new(StatusCode::SERVICE_UNAVAILABLE, text));
                }
            }
            session.is_shared = session.token.is_some();
        }
        session
    }

    /// Returns false if the session had a login that has since ended. Streams poll this.
    pub(crate) async fn is_active(&self, session: &Session) -> bool {
        if session.token.is_none() {
            return true;
        }
        let current = self.find(session.id.clone()).await;
        current.token.is_some() || (session.is_shared && current.failure.is_some())
    }

    /// Replaces the request's session. Returns `None` if the user must also enter a code.
    pub(crate) async fn start(
        &self,
        cx: &Context,
        credential: Credential,
    ) -> Result<Option<Login>> {
        // A new ID, in case another party chose the old one.
        let id = SessionId::random()?;
        let device = cookie::get(&cx.headers, DEVICE_COOKIE).and_then(SessionId::decode);
        let device = device.map_or_else(SessionId::random, Ok)?.encode();
        let is_user = !matches!(credential, Credential::Token(_));
        let device_cookie = is_user.then(|| cookie::set(cx, DEVICE_COOKIE, &device, DEVICE_SECS));
        let visitor =
            Visitor { session: key(&id), device: device.into(), address: cx.api.client_address() };
        let reply = self.shared.call(SessionCall::Start(visitor, credential)).await?;
        let Some(token) = reply.token() else { return Ok(None) };
        let mut login = self.replace(cx, &id, &token).await;
        login.cookies.extend(device_cookie);
        Ok(Some(login))
    }

    /// Replaces the request's session with one for `token`, which the caller has verified. Works
    /// even on a full disk.
    pub(crate) async fn log_in(&self, cx: &Context, token: &Secret) -> Result<Login> {
        let started = self.start(cx, Credential::Token(token.clone())).await.inspect_err(|error| {
            tracing::warn!(%error, "failed to store a UI session; it works only on this agent");
        });
        if let Ok(Some(login)) = started {
            return Ok(login);
        }
        let (id, now) = (SessionId::random()?, now_secs());
        self.local.insert(&id, token, now + SESSION_SECS, now).await?;
        Ok(self.replace(cx, &id, token).await)
    }

    async fn replace(&self, cx: &Context, id: &SessionId, token: &Secret) -> Login {
        if let Err(error) = self.end(&cx.session).await {
            tracing::warn!(%error, "failed to end a replaced UI session");
        }
        let cookies = vec![cookie::set(cx, COOKIE, &id.encode(), SESSION_SECS)];
        Login { cookies, origin_key: origin_key::derive(id, token) }
    }

    /// Ends a session on all agents.
    pub(crate) async fn end(&self, session: &Session) -> Result<()> {
        self.local.remove(&session.id).await;
        if session.is_shared || session.failure.is_some() {
            self.shared.call(SessionCall::End(session.key())).await?;
        }
        Ok(())
    }
}

/// Returns the `Set-Cookie` value that deletes the session's cookie.
pub(crate) fn expired_cookie(cx: &Context) -> HeaderValue {
    cookie::set(cx, COOKIE, "", 0)
}

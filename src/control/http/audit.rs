//! Reports requests to the audit log, which is a feature.
//!
//! Only the agent that the caller connected to reports a request. Forwarded requests, and those that
//! features make, have neither a connection nor an [`Origin`].

use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::{Method, Request, StatusCode};
use serde::Deserialize;
pub use stead_model::audit::{Channel, Event, Origin, Outcome};

use crate::context::Context;
use crate::forwarder::Destination;
use crate::middleware::auth;
use crate::middleware::conn_limit::Conn;
use crate::middleware::peer_cred::ConnAddrs;
use crate::middleware::permissions::{Requirement, RouteAuth};
use crate::query::{Query, unescape};

/// Time that an agent waits for the servers to name a token.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_TOKEN_BYTES: usize = 1 << 20;
const ACCESSOR_CHARS: usize = 8;

/// The receiver of events.
pub trait AuditLog: Send + Sync {
    /// Returns the action of a request, or `None` if it is not recorded.
    fn describe(&self, request: &Attempt<'_>) -> Option<Event>;

    /// Records an event, without waiting for other agents.
    fn record(&self, event: Event);
}

/// A request that is not yet authorized.
#[derive(Clone, Copy)]
pub struct Attempt<'a> {
    pub method: &'a Method,
    /// The route's pattern. Empty for an unknown route.
    pub pattern: &'static str,
    /// Empty for a streamed body.
    pub body: &'a Bytes,
    pub channel: Channel,
    pub has_token: bool,
    id: &'a str,
    query: &'a Query,
}

stead_sys::redacted_debug!(Attempt<'_>, pattern);

impl Attempt<'_> {
    /// Returns the decoded value of the route's first wildcard.
    pub fn id(&self) -> String {
        unescape(self.id)
    }

    /// Returns the first value of a query parameter.
    pub fn param(&self, key: &str) -> Option<&str> {
        self.query.all(key).next()
    }
}

/// The matched route of a request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Matched<'a> {
    pub(crate) pattern: &'static str,
    pub(crate) id: &'a str,
    pub(crate) query: &'a Query,
}

/// A request in progress. It is recorded when dropped, so a caller cannot hide it by disconnecting.
pub(crate) struct Pending<'a> {
    log: &'a dyn AuditLog,
    event: Event,
}

impl Pending<'_> {
    pub(crate) fn finish(mut self, status: StatusCode) {
        self.event.result = match status.as_u16() {
            0..=399 => Outcome::Accepted,
            401 | 403 => Outcome::Refused,
            _ => Outcome::Failed,
        };
    }
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        self.log.record(std::mem::take(&mut self.event));
    }
}

/// Starts the event of a request. Names are resolved first, because the request may delete them.
pub(crate) async fn begin<'a, T: Sync>(
    cx: &'a Context,
    request: &Request<T>,
    body: &Bytes,
    route: Matched<'_>,
) -> Option<Pending<'a>> {
    let log = cx.facts.features()?.audit_log()?;
    let extensions = request.extensions();
    let (origin, peer) = (extensions.get::<Origin>(), extensions.get().map(ConnAddrs::address));
    let channel = match (origin, peer) {
        (Some(origin), _) => origin.channel,
        (None, Some(_)) => Channel::Api,
        (None, None) => extensions.get::<Conn>().map(|_| Channel::Socket)?,
    };
    let (method, token) = (request.method(), auth::token(request.headers()));
    let (Matched { pattern, id, query }, has_token) = (route, token.is_some());
    let attempt = Attempt { method, pattern, body, channel, has_token, id, query };
    let mut event = log.describe(&attempt)?;
    // A task that reads its variables is not a user. Only workload identities contain a dot.
    if event.is_read && cx.acl().is_some() && token.is_some_and(|token| token.contains('.')) {
        return None;
    }
    let address = peer.or_else(|| origin?.address);
    event.address = address.map(|it| it.to_canonical().to_string()).unwrap_or_default();
    (event.channel, event.result) = (channel, Outcome::Unknown);
    if let Some((name, accessor)) = Box::pin(identify(cx, token, channel)).await {
        event.token = accessor.chars().take(ACCESSOR_CHARS).collect();
        event.user = if name.trim().is_empty() { format!("token {}", event.token) } else { name };
    }
    Some(Pending { log, event })
}

/// Records a WebSocket whose token arrived in its first message.
pub(crate) async fn deferred<T: Sync>(
    cx: &Context,
    head: &Request<T>,
    token: &str,
    route: &RouteAuth,
    is_allowed: bool,
) {
    let mut request = auth::request_with_token(head.uri(), token);
    let address = head.extensions().get().map(ConnAddrs::address);
    request.extensions_mut().insert(Origin { channel: Channel::Api, address });
    let is_action = route.requirement == Requirement::Action;
    let pattern = if is_action { "job/**/action" } else { "client/allocation/*/exec" };
    let query = Query::parse(head.uri().query().unwrap_or_default());
    let matched = Matched { pattern, id: &route.id, query: &query };
    if let Some(pending) = begin(cx, &request, &Bytes::new(), matched).await {
        pending.finish(if is_allowed { StatusCode::OK } else { StatusCode::FORBIDDEN });
    }
}

/// Returns the name and the accessor ID of the caller.
async fn identify(cx: &Context, token: Option<&str>, channel: Channel) -> Option<(String, String)> {
    let named = |name: &str| Some((name.to_owned(), String::new()));
    let is_root = match (token, &cx.server) {
        (Some(token), Some(server)) => server.management_token().is(token),
        (token, _) => token.is_none() && channel == Channel::Socket,
    };
    if is_root {
        return named("root");
    }
    if cx.acl().is_none() {
        return named("anyone (ACLs are off)");
    }
    let token = token?;
    if let Some(server) = &cx.server {
        if let Some(known) = server.state().acl_token_of(token) {
            return Some((known.name.clone(), known.accessor_id.clone()));
        }
        if matches!(server.access(Some(token)).await, Ok(Ok(_))) {
            return named("a task");
        }
        if server.is_followed() {
            return None;
        }
    }
    // A client has no tokens, and a follower may lack a new one.
    tokio::time::timeout(LOOKUP_TIMEOUT, look_up(cx, token)).await.ok()?
}

async fn look_up(cx: &Context, token: &str) -> Option<(String, String)> {
    let request = Request::get("/v1/acl/token/self").header("x-nomad-token", token);
    let request = request.body(Body::empty()).ok()?;
    let response = cx.forward(Destination::Servers, request).await.ok()?;
    let body = axum::body::to_bytes(response.into_body(), MAX_TOKEN_BYTES).await.ok()?;
    let Token { name, accessor } = stead_sys::json::from_slice(&body).ok()?;
    Some((name, accessor))
}

#[derive(Deserialize)]
struct Token {
    #[serde(rename = "Name")]
    name: String,
    #[serde(rename = "AccessorID")]
    accessor: String,
}

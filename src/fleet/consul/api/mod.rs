//! A Consul-compatible HTTP API over the built-in catalog and keys, for programs such as Traefik
//! and Prometheus.
//!
//! ```text
//! request ──▶ guard ──▶ limits ──┬─▶ GET: catalog, kv, agent ──▶ Backend::read
//!                                └─▶ PUT, DELETE: kv, register ──▶ stead's own API, with the token
//! ```
//!
//! Reads need no token, so the agent must admit only private peers. Writes are translated to the
//! routes below `/v1/consul/`, which authorize them.

/// Awaits a query, and returns its index and its result, which must be of the given kind.
macro_rules! result_of {
    ($kind:ident, $query:expr) => {
        match $query.await? {
            (index, stead_model::consul::Response::$kind(result)) => (index, result),
            _ => return Err(Failure::mismatch()),
        }
    };
}

mod agent;
mod call;
mod catalog;
pub mod connect;
mod guard;
mod kv;
mod limits;
mod register;
mod reply;
mod routes;
#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderValue, Request, header};
use axum::response::{IntoResponse as _, Response};
use futures::future::BoxFuture;
use stead_model::{Index, consul};
use stead_sys::error::ErrorKind;

use self::call::Call;
use self::limits::{Caller, Limits};
use self::reply::Reply;

/// A result with its index, or the class and text of an error.
pub type ReadResult = Result<(Index, consul::Response), (ErrorKind, String)>;

/// The agent behind the API.
pub trait Backend: Send + Sync {
    /// Runs a blocking query. Must be cancel-safe.
    fn read(&self, request: consul::Request, after: Index) -> BoxFuture<'_, ReadResult>;
    /// Like [`Self::read`], but may omit the values of keys.
    fn read_keys(&self, request: consul::Request, after: Index) -> BoxFuture<'_, ReadResult> {
        self.read(request, after)
    }
    /// Sends a request to stead's own API. Later reads must see its effect.
    fn send(&self, request: Request<Body>) -> BoxFuture<'_, Response>;
    /// Whether the cluster enforces ACLs.
    fn has_acl(&self) -> bool;
    /// Returns the access of the Connect-native task that has this token.
    fn session(&self, _token: &str) -> Option<Box<dyn connect::Session>> {
        None
    }
}

/// Identity of the agent.
#[derive(Debug, Clone, Default)]
pub struct AgentIdentity {
    /// Its name, which is also that of its node in the catalog.
    pub name: String,
    /// Its datacenter.
    pub datacenter: String,
    /// Whether it runs a server.
    pub is_server: bool,
}

/// The other end of a connection. Every request must have this extension.
#[derive(Debug, Clone, Copy)]
pub struct Peer {
    /// Its address.
    pub address: IpAddr,
    /// Whether it is in the host's own network namespace.
    pub is_host: bool,
}

struct Api {
    backend: Box<dyn Backend>,
    agent: AgentIdentity,
    limits: Limits,
    /// Whether this is the socket of an allocation, where every request needs a task's token.
    is_for_tasks: bool,
    serves_keys: bool,
}

/// Builds the router.
pub fn router(backend: Box<dyn Backend>, agent: AgentIdentity) -> Router {
    let api =
        Api { backend, agent, limits: Limits::default(), is_for_tasks: false, serves_keys: true };
    Router::new().fallback(handle).with_state(Arc::new(api))
}

/// Builds the router for the Unix sockets of Connect-native tasks. With `serves_keys`, they can
/// read all keys.
pub fn task_router(backend: Box<dyn Backend>, agent: AgentIdentity, serves_keys: bool) -> Router {
    let api = Api { backend, agent, limits: Limits::default(), is_for_tasks: true, serves_keys };
    Router::new().fallback(handle).with_state(Arc::new(api))
}

async fn handle(State(api): State<Arc<Api>>, request: Request<Body>) -> Response {
    let mut response = process(&api, request).await.into_response();
    // Values are the users' data, so a browser must never run them.
    let headers = response.headers_mut();
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox"));
    response
}

async fn process(api: &Api, request: Request<Body>) -> Reply {
    let (head, body) = request.into_parts();
    if api.is_for_tasks {
        let peer = Peer { address: IpAddr::from([127, 0, 0, 1]), is_host: false };
        let call = Call::new(api, &head, peer);
        let caller = Caller::Alloc(connect::session(&call)?.alloc().clone());
        let _slot = api.limits.admit(caller)?;
        return Box::pin(routes::dispatch(&call, body)).await;
    }
    let peer = guard::check(&head, &api.agent.name)?;
    let _slot = api.limits.admit(Caller::Address(peer.address))?;
    routes::dispatch(&Call::new(api, &head, peer), body).await
}

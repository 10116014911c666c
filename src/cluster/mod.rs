//! ◇ Between agents: one port, TLS on both sides, HTTP/2 inside.
//!
//! ```text
//!  agent ──dials──▶ server   `h2`: register, heartbeat, what is desired, how allocations are; raft between servers
//!  node ◀──asks──── server   `stead-reverse`: the node dials this one too, then the roles change. A node needs no open port.
//!       ── /v1/… ──▶         on both: requests of the HTTP API that the other agent can answer, as they came
//! ```
//!
//! - [`tls`]: who may speak: whoever has a certificate of the cluster's CA; servers carry a server's name in it.
//! - [`authority`]: signs certificates where nobody brought any; [`joining`]: gets one for a token.
//! - [`call`]: a connection on which calls are made. [`way`]: finds the server to call.
//! - [`listen`]: a server's port; [`peers`]: other servers'. [`node_calls`]: what nodes ask of it. [`nodes`]: the nodes it can ask.
//! - [`renewing`]: gets this agent's certificate renewed in time; [`renewed`]: reads it again when its files change.
//! - [`servers`]: the servers as a node sees them. [`asked`]: the node dials to be asked.
//! - [`founding`]: servers look for each other until one of them founds the cluster; [`circle`] ◆: which, and when.
//! - [`growing`]: makes one voting server three, and three one. [`condition`]: how the others are. [`returned`]: whether they are back.
//! - [`others`]: other agents as the HTTP API asks them; [`socket`]: a WebSocket on its way there.

pub(crate) mod membership;
pub(crate) mod pki;
pub(crate) mod rpc;

#[cfg(test)]
mod tests;

use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full};
use hyper::Response;
use serde::{Deserialize, Serialize};
use stead_client::UpstreamError;
use stead_sys::error::Kind;

/// ALPN: calls of whoever dialled.
const FORWARD: &[u8] = b"h2";
/// ALPN: calls of whoever was dialled.
const REVERSE: &[u8] = b"stead-reverse";

/// What a message holds; streams are made of pieces as they come.
type Body = UnsyncBoxBody<Bytes, std::io::Error>;

/// An answer of the API as a message.
fn message(response: Response<stead_http::Body>) -> Response<Body> {
    response.map(|body| body.map_err(std::io::Error::other).boxed_unsync())
}

/// A message that is all there.
fn whole(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed_unsync()
}

/// Why a call was not answered as wished.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub(crate) struct RpcError {
    /// What it means.
    pub kind: Kind,
    /// For people.
    pub reason: String,
}

impl RpcError {
    fn new(kind: Kind, reason: impl Into<String>) -> Self {
        Self { kind, reason: reason.into() }
    }

    /// The other side was not reached, or went away.
    fn away(reason: impl std::fmt::Display) -> Self {
        Self::new(Kind::Unavailable, reason.to_string())
    }
}

impl From<RpcError> for UpstreamError {
    fn from(error: RpcError) -> Self {
        Self { kind: error.kind, reason: error.reason }
    }
}

/// An error on the wire.
#[derive(Debug, Serialize, Deserialize)]
struct Refusal {
    kind: String,
    reason: String,
}

const KINDS: [(Kind, &str); 7] = [
    (Kind::Invalid, "invalid"),
    (Kind::NotFound, "not found"),
    (Kind::Conflict, "conflict"),
    (Kind::Denied, "denied"),
    (Kind::Busy, "busy"),
    (Kind::Unavailable, "unavailable"),
    (Kind::Internal, "internal"),
];

impl From<&RpcError> for Refusal {
    fn from(error: &RpcError) -> Self {
        let kind = KINDS.iter().find(|(kind, _)| *kind == error.kind).map_or("internal", |k| k.1);
        Self { kind: kind.to_owned(), reason: error.reason.clone() }
    }
}

impl From<Refusal> for RpcError {
    fn from(refusal: Refusal) -> Self {
        let kind = KINDS.iter().find(|(_, name)| *name == refusal.kind);
        Self { kind: kind.map_or(Kind::Internal, |(kind, _)| *kind), reason: refusal.reason }
    }
}

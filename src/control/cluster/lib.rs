//! Communication between agents: RPC, PKI and server membership. All traffic uses HTTP/2 over
//! mutual TLS on one port.
//!
//! ```text
//! agent ──dials──▶ server   ALPN `h2`: node registration, heartbeats, allocations, Raft
//! node ◀──calls─── server   ALPN `stead-reverse`: the node dials, then serves. It needs no open port.
//! server ◀─calls── server   ALPN `stead-callback`: likewise, for a peer whose own dial fails
//!       ── /v1/… ──▶        on all: HTTP API requests, forwarded unchanged
//! ```
//!
//! - `rpc`: connections, the RPC listener, the node endpoints and request forwarding.
//! - `pki`: mutual TLS, the built-in CA, enrollment with a join token, renewal and reload.
//! - `membership`: bootstrap, join, peer health, voter changes and forced recovery.
//! - `removal`: the refusal of removed nodes and their certificates.
//! - `federation`: gossip, forwarding and replication between regions, with ALPN `stead-region`.
//!
//! The agent assembles these parts.

pub mod bridge_subnets;
pub mod federation;
pub mod membership;
pub mod pki;
pub mod removal;
pub mod rpc;
pub mod self_drain;
pub mod takeover;

#[cfg(test)]
mod tests;

use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full};
use hyper::Response;
use serde::{Deserialize, Serialize};
use stead_client::UpstreamError;
use stead_http::node_api::NodeApiError;
use stead_server::ServerError;
use stead_sys::error::{Error, ErrorKind, chain};

/// ALPN protocol of a connection on which the dialer sends the requests.
const ALPN_FORWARD: &[u8] = b"h2";
/// ALPN protocol of a connection on which the listener sends the requests.
const ALPN_REVERSE: &[u8] = b"stead-reverse";
/// Like [`ALPN_REVERSE`], between two servers.
const ALPN_CALLBACK: &[u8] = b"stead-callback";
/// ALPN protocol of a connection between the servers of federated regions.
const ALPN_REGION: &[u8] = b"stead-region";

/// Body of an RPC request or response, buffered or streamed.
type Body = UnsyncBoxBody<Bytes, std::io::Error>;

/// Converts an HTTP API response to an RPC response.
fn rpc_response(response: Response<stead_http::Body>) -> Response<Body> {
    response.map(|body| body.map_err(std::io::Error::other).boxed_unsync())
}

/// Builds a buffered body.
fn full_body(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed_unsync()
}

/// Failure of an RPC call.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct RpcError {
    /// Error class, which decides whether the caller retries.
    pub kind: ErrorKind,
    /// Human-readable message.
    pub reason: String,
}

impl RpcError {
    pub fn new(kind: ErrorKind, reason: impl Into<String>) -> Self {
        Self { kind, reason: reason.into() }
    }

    /// The remote end is unreachable or disconnected.
    fn unavailable(reason: impl std::fmt::Display) -> Self {
        Self::new(ErrorKind::Unavailable, reason.to_string())
    }
}

impl From<RpcError> for UpstreamError {
    fn from(error: RpcError) -> Self {
        Self { kind: error.kind, reason: error.reason }
    }
}

impl From<Error> for RpcError {
    fn from(error: Error) -> Self {
        Self::new(error.kind, error.to_string())
    }
}

impl From<ServerError> for RpcError {
    fn from(error: ServerError) -> Self {
        Self::new(error.kind(), chain(&error))
    }
}

impl From<RpcError> for NodeApiError {
    fn from(error: RpcError) -> Self {
        Self { kind: error.kind, text: error.reason }
    }
}

/// Wire format of an `RpcError`.
#[derive(Debug, Serialize, Deserialize)]
struct ErrorBody {
    kind: String,
    reason: String,
}

const KINDS: [(ErrorKind, &str); 7] = [
    (ErrorKind::Invalid, "invalid"),
    (ErrorKind::NotFound, "not found"),
    (ErrorKind::Conflict, "conflict"),
    (ErrorKind::Denied, "denied"),
    (ErrorKind::Busy, "busy"),
    (ErrorKind::Unavailable, "unavailable"),
    (ErrorKind::Internal, "internal"),
];

impl From<&RpcError> for ErrorBody {
    fn from(error: &RpcError) -> Self {
        let kind = KINDS.iter().find(|(kind, _)| *kind == error.kind).map_or("internal", |k| k.1);
        Self { kind: kind.to_owned(), reason: error.reason.clone() }
    }
}

impl From<ErrorBody> for RpcError {
    fn from(body: ErrorBody) -> Self {
        let kind = KINDS.iter().find(|(_, name)| *name == body.kind);
        // Earlier releases have another text for `UnknownRpc`.
        let reworded = body.reason.strip_prefix("no call `").map(|it| format!("unknown RPC `{it}"));
        let reason = reworded.unwrap_or(body.reason);
        Self { kind: kind.map_or(ErrorKind::Internal, |(kind, _)| *kind), reason }
    }
}

/// Locks a mutex, even if a panic has poisoned it.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

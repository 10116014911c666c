//! The RPCs with which a node calls a feature of the servers: one for the `node-call/…` routes, and
//! those that a feature defines itself.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http_body_util::BodyExt as _;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use stead_http::{Body, Hop, Router};
use stead_model::NodeId;
use stead_server::Server;
use stead_sys::error::ErrorKind;

use super::node_endpoint::{NodeCredentials, authenticate, decode, encode};
use crate::RpcError;

/// The method that takes a [`FeatureCall`].
pub const METHOD: &str = "feature";
const MAX_PATH_BYTES: usize = 64;

/// The body of each of these RPCs.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct NodeRequest<T> {
    pub proof: NodeCredentials,
    pub request: T,
}

/// The server that serves a [`NodeMethod`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ServedBy {
    Leader,
    /// The one that receives the call.
    AnyServer,
}

type Reply = BoxFuture<'static, Result<Bytes, RpcError>>;
type Handler = dyn Fn(&Server, &Bytes) -> Result<Reply, RpcError> + Send + Sync;

/// An RPC of a feature that has no HTTP route, so that only nodes can call it. Cheap to clone.
#[derive(Clone)]
pub struct NodeMethod {
    pub(super) name: &'static str,
    pub(super) served_by: ServedBy,
    handler: Arc<Handler>,
}

stead_sys::redacted_debug!(NodeMethod, name);

impl NodeMethod {
    /// `serve` receives the server, the authenticated node and its request.
    pub fn new<T, R, F>(
        name: &'static str,
        served_by: ServedBy,
        serve: impl Fn(Server, NodeId, T) -> F + Send + Sync + 'static,
    ) -> Self
    where
        T: DeserializeOwned,
        R: Serialize,
        F: Future<Output = Result<R, RpcError>> + Send + 'static,
    {
        let handler = move |server: &Server, body: &Bytes| {
            let NodeRequest { proof, request } = decode(body)?;
            authenticate(server, &proof)?;
            Ok(serve(server.clone(), proof.node, request).map(|reply| encode(&reply?)).boxed())
        };
        Self { name, served_by, handler: Arc::new(handler) }
    }

    pub(super) async fn handle(&self, server: &Server, body: &Bytes) -> Result<Bytes, RpcError> {
        let reply = (self.handler)(server, body)?;
        reply.await
    }
}

/// A request for `PUT /v1/node-call/<path>`.
#[derive(Debug, Serialize, Deserialize)]
pub struct FeatureCall {
    /// Lowercase letters, `-` and `/`.
    pub path: String,
    pub body: Value,
}

/// Returns the part of the request's URI that follows `/v1/`.
pub fn route(path: &str, caller: &NodeId) -> String {
    let caller: String = form_urlencoded::byte_serialize(caller.as_str().as_bytes()).collect();
    format!("node-call/{path}?caller={caller}")
}

/// Serves [`METHOD`] on the leader.
pub(super) async fn handle(
    server: &Server,
    routes: &Router,
    body: &Bytes,
) -> Result<Bytes, RpcError> {
    let NodeRequest::<FeatureCall> { proof, request: call } = decode(body)?;
    authenticate(server, &proof)?;
    // The request runs with all permissions, so the path must not reach another route or caller.
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || matches!(byte, b'-' | b'/');
    if call.path.len() > MAX_PATH_BYTES || !call.path.bytes().all(is_plain) {
        return Err(RpcError::new(ErrorKind::Invalid, "invalid path of a feature"));
    }
    let request = http::Request::put(format!("/v1/{}", route(&call.path, &proof.node)))
        .body(Body::from(call.body.to_string()))
        .map_err(|error| RpcError::new(ErrorKind::Invalid, error.to_string()))?;
    let (parts, body) = stead_http::answer(routes, request, Hop::Node).await.into_parts();
    let body = body.collect().await.map_err(RpcError::unavailable)?.to_bytes();
    let kind = match parts.status.as_u16() {
        200..300 => return Ok(body),
        400 => ErrorKind::Invalid,
        403 => ErrorKind::Denied,
        404 => ErrorKind::NotFound,
        409 => ErrorKind::Conflict,
        // `Unavailable` would make the node drop its connection.
        429 | 503 => ErrorKind::Busy,
        _ => ErrorKind::Internal,
    };
    Err(RpcError::new(kind, String::from_utf8_lossy(&body).trim()))
}

//! The RPC with which a node calls a feature of the leader, such as the mesh or Connect.

use bytes::Bytes;
use http_body_util::BodyExt as _;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use stead_http::{Body, Hop, Router};
use stead_model::NodeId;
use stead_server::Server;
use stead_sys::error::ErrorKind;

use super::node_endpoint::{authenticate, decode};
use crate::cluster::RpcError;
use crate::cluster::ingress::rpc::IngressRequest;

/// The method that takes a [`FeatureCall`].
pub(crate) const METHOD: &str = "feature";
const MAX_PATH_BYTES: usize = 64;

/// A request for `PUT /v1/node-call/<path>`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct FeatureCall {
    /// Lowercase letters, `-` and `/`.
    pub path: String,
    pub body: Value,
}

/// Returns the part of the request's URI that follows `/v1/`.
pub(crate) fn route(path: &str, caller: &NodeId) -> String {
    let caller: String = form_urlencoded::byte_serialize(caller.as_str().as_bytes()).collect();
    format!("node-call/{path}?caller={caller}")
}

/// Serves [`METHOD`] on the leader.
pub(super) async fn handle(
    server: &Server,
    routes: &Router,
    body: &Bytes,
) -> Result<Bytes, RpcError> {
    let IngressRequest::<FeatureCall> { proof, request: call } = decode(body)?;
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

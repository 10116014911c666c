//! The RPCs with which a node reads its catalog and drains an allocation.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use stead_http::{Body, Hop, Router};
use stead_model::{AllocId, NodeId};
use stead_server::{Server, ServerError};
use stead_sys::error::ErrorKind;

use super::{Catalog, Query};
use crate::cluster::RpcError;
use crate::cluster::rpc::node_endpoint::NodeCredentials;

/// The method that takes a [`Query`]. It returns the catalog, or null if that has not changed.
pub(crate) const CATALOG: &str = "ingress";
/// The method that takes a [`Drain`].
pub(crate) const DRAIN: &str = "ingress-drain";
/// Maximum time that [`CATALOG`] blocks.
pub(crate) const MAX_WAIT: Duration = Duration::from_mins(5);

/// The body of either method.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::cluster) struct IngressRequest<T> {
    pub proof: NodeCredentials,
    pub request: T,
}

/// A request to wait until the proxies send no more traffic to an allocation. It is the body of
/// `PUT /v1/ingress/drain`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Drain {
    #[serde(rename = "AllocID")]
    pub alloc: AllocId,
    /// Time that requests get after the allocation has left its routes.
    pub timeout_ms: u64,
    /// The same, if none of these routes has another instance.
    pub outage_timeout_ms: u64,
    /// Whether the receiving server waits for the proxies of all nodes.
    pub all_nodes: bool,
}

impl Drain {
    /// Builds the HTTP request.
    pub(crate) fn request(&self) -> http::Request<Body> {
        let mut request = http::Request::new(Body::from(serde_json::json!(self).to_string()));
        *request.method_mut() = http::Method::PUT;
        *request.uri_mut() = http::Uri::from_static("/v1/ingress/drain");
        request
    }
}

/// Serves [`CATALOG`] for an authenticated node.
pub(in crate::cluster) async fn catalog(
    server: &Server,
    node: &NodeId,
    query: &Query,
) -> Result<Option<Catalog>, ServerError> {
    let mut leadership = server.raft().leadership();
    if !server.is_followed() {
        return Err(ServerError::NoLeader);
    }
    tokio::select! {
        biased;
        // The state of a former leader may fall behind, so the node must query the next one.
        () = async { drop(leadership.wait_for(|it| !it.is_leader()).await) } => Ok(None),
        catalog = super::watch(server, Some(node), query) => catalog.map(Some),
        () = tokio::time::sleep(MAX_WAIT) => Ok(None),
    }
}

/// Serves [`DRAIN`] for an authenticated node. Any server can, since all nodes connect to it.
pub(in crate::cluster) async fn drain(
    server: &Server,
    routes: &Router,
    node: &NodeId,
    drain: Drain,
) -> Result<(), RpcError> {
    if server.state().alloc(&drain.alloc).is_none_or(|alloc| alloc.node_id != *node) {
        let reason = format!("alloc {} is not on node {}", drain.alloc.short(), node.short());
        return Err(RpcError::new(ErrorKind::Denied, reason));
    }
    drop(stead_http::answer(routes, Drain { all_nodes: true, ..drain }.request(), Hop::Node).await);
    Ok(())
}

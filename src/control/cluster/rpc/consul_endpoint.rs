//! Server side of the queries that agents make of the built-in Consul catalog and keys.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use stead_model::consul::{Request, Response};
use stead_model::{Index, NodeId};
use stead_server::consul::Caller;
use stead_server::{Server, ServerError};

use super::node_endpoint::NodeCredentials;
use crate::bridge_subnets;

/// Blocking query of the catalog or the keys.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ConsulRequest {
    pub proof: NodeCredentials,
    pub request: Request,
    pub after: Index,
    /// A server of an earlier release ignores this, and sends the values.
    #[serde(default)]
    pub keys_only: bool,
}

/// Answers a query for `node`, which is empty for an agent without a client.
pub async fn read(
    server: &Server,
    node: &NodeId,
    request: &Request,
    after: Index,
) -> Result<(Index, Response), ServerError> {
    let subnet = server.state().node(node).and_then(|node| bridge_subnets::active(node));
    let is_on_bridge = |address: IpAddr| match address {
        IpAddr::V4(address) => subnet.is_some_and(|subnet| subnet.overlaps(address, 32)),
        IpAddr::V6(_) => false,
    };
    server.consul_read(Caller { node, is_on_bridge: &is_on_bridge }, request, after).await
}

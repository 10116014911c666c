//! Serves `/v1/node/:id/remove` and `/v1/nodes/data` on the leader. `stead_cluster::removal`
//! enforces a removal, and `/v1/client/refusal` reports it on the node.

use std::sync::Arc;

use serde_json::json;
use stead_cluster::removal::{self, RemovedNode};
use stead_feature::{Context, Feature, Route, api_error, fail, respond, routes};
use stead_http::feature_api::FeatureResponse;
use stead_http::node_api::NodeApiResult;
use stead_model::acl::Level::{Read, Write};
use stead_server::Server;
use stead_sys::error::ErrorKind;

const ROUTES: &[Route<NodeRemoval>] = routes! { |it: NodeRemoval, r|
    Get "client/refusal", Node(Read), Node => respond(&it.0.node()?.refusal().await);
    Get "nodes/data", Node(Read), Leader => respond(&it.0.server()?.node_data());
    Put "node/*/remove", Node(Write), Leader =>
        remove(it.0.server()?, r.id(), r.param("leave_volumes") == "true").await;
    Delete "node/*/remove", Node(Write), Leader => undo(it.0.server()?, r.id()).await;
};

pub(super) struct NodeRemoval(pub Arc<Context>);

impl Feature for NodeRemoval {
    fn routes() -> &'static [Route<Self>] {
        ROUTES
    }
}

async fn remove(server: &Server, id: &str, leaves_volumes: bool) -> NodeApiResult<FeatureResponse> {
    let node = server.state().node(&id.into()).cloned();
    let node = node.ok_or_else(|| fail(ErrorKind::NotFound, "node not found"))?;
    server.check_node_lease(&node.id).map_err(|error| api_error(&error))?;
    if !leaves_volumes {
        server.check_node_removal(&node.id).map_err(|error| api_error(&error))?;
    }
    if removal::is_server(server, &node) {
        let text = format!(
            "node {} is also a server; hint: if it votes, first replace it with `stead operator grow \
             -to 3`, or run `stead operator shrink -to 1`; then stop it, and remove it with `stead \
             operator raft remove-peer`",
            node.name
        );
        return Err(fail(ErrorKind::Conflict, text));
    }
    let removed = removal::remove(server, &node).await.map_err(|error| api_error(&error))?;
    respond(&json!({ "NodeID": id, "CertificateRevoked": removed.key.is_some() }))
}

async fn undo(server: &Server, prefix: &str) -> NodeApiResult<FeatureResponse> {
    let all: Vec<_> = server.state().records::<RemovedNode>("").collect();
    let mut matching = all.iter().filter(|it| it.key.starts_with(prefix));
    let (Some(found), None) = (matching.next(), matching.next()) else {
        let known: Vec<_> =
            all.iter().map(|it| format!("{} ({})", it.key, it.value.name)).collect();
        let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
        let text = format!("expected the ID of one removed node; removed nodes: {known}");
        return Err(fail(ErrorKind::NotFound, text));
    };
    removal::undo(server, &found.key, &found.value).await.map_err(|error| api_error(&error))?;
    respond(&json!({ "NodeID": found.key }))
}

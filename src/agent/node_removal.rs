//! Serves `/v1/node/:id/remove` on the leader. `cluster::removal` enforces the result.

use http::Method;
use serde_json::json;
use stead_http::feature_api::{FeatureRequest, FeatureResponse};
use stead_http::node_api::NodeApiResult;
use stead_server::Server;
use stead_sys::error::ErrorKind;

use super::features::{Context, api_error, fail, respond, unknown_route};
use crate::cluster::removal::{self, RemovedNode};

pub(super) async fn serve(
    cx: &Context,
    request: FeatureRequest<'_>,
) -> NodeApiResult<FeatureResponse> {
    let id = request.path.strip_prefix("node/").and_then(|rest| rest.strip_suffix("/remove"));
    let (id, server) = (id.ok_or_else(|| unknown_route(&request))?, cx.store()?.0);
    if request.method == Method::DELETE {
        undo(&server, id).await
    } else {
        remove(&server, id).await
    }
}

async fn remove(server: &Server, id: &str) -> NodeApiResult<FeatureResponse> {
    let node = server.state().node(&id.into()).cloned();
    let node = node.ok_or_else(|| fail(ErrorKind::NotFound, "node not found"))?;
    if removal::is_server(server, &node) {
        let text = format!(
            "node {} is also a server; hint: first stop it, and remove it with `stead operator \
             raft remove-peer`",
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

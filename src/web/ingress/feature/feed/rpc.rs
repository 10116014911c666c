//! The RPCs with which a node reads its feed and drains an allocation.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use stead_feature::feed::{Blocked, block};
use stead_feature::{Context, NodeMethod, RpcError, ServedBy};
use stead_http::{Body, Hop};
use stead_model::{AllocId, NodeId};
use stead_server::{Server, ServerError};
use stead_sys::error::{self, ErrorKind};

use super::{Feed, Guards, Query};
use crate::feature::shared::Shared;

/// The method that takes a [`Query`]. It returns the feed, or null if that has not changed.
pub(crate) const FEED: &str = "ingress";
/// The method that takes a [`Drain`].
pub(crate) const DRAIN: &str = "ingress-drain";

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

/// Returns both methods. Any server can serve [`DRAIN`], since all nodes connect to it.
pub(crate) fn methods(cx: &Arc<Context>, shared: &Arc<Shared>) -> Vec<NodeMethod> {
    let (cx, shared) = (Arc::clone(cx), Arc::clone(shared));
    let serve_drain = move |server, node, request| drain(Arc::clone(&cx), server, node, request);
    let serve_feed = move |server, node, query| feed(Arc::clone(&shared), server, node, query);
    vec![
        NodeMethod::new(FEED, ServedBy::Leader, serve_feed),
        NodeMethod::new(DRAIN, ServedBy::AnyServer, serve_drain),
    ]
}

async fn feed(
    shared: Arc<Shared>,
    server: Server,
    node: NodeId,
    mut query: Query,
) -> Result<Option<Feed>, RpcError> {
    let failed = |cause: ServerError| RpcError::new(cause.kind(), error::chain(&cause));
    if !server.is_followed() {
        return Err(failed(ServerError::NoLeader));
    }
    shared.note_node(&node, &query);
    let mut settings = shared.subscribe();
    let own = Arc::clone(&settings.borrow_and_update());
    let guards = Guards::of(&own);
    // The node learns the name of the web UI from its feed.
    query.always |= own.ui.is_some();
    let is_unprotected = query.guards.is_none() && guards.has_implicit();
    query.guards = Some(guards);
    let blocked = tokio::select! {
        biased;
        Ok(()) = settings.changed() => return Ok(None),
        blocked = block(&server, super::watch(&server, Some(&node), &query)) => blocked,
    };
    match blocked {
        Blocked::Changed(Ok(feed)) if is_unprotected => {
            Ok(Some(Feed { sources: Vec::new(), ..feed }))
        }
        Blocked::Changed(feed) => feed.map(Some).map_err(failed),
        Blocked::Unchanged | Blocked::NotLeader => Ok(None),
    }
}

async fn drain(
    cx: Arc<Context>,
    server: Server,
    node: NodeId,
    drain: Drain,
) -> Result<(), RpcError> {
    if server.state().alloc(&drain.alloc).is_none_or(|alloc| alloc.node_id != node) {
        let reason = format!("alloc {} is not on node {}", drain.alloc.short(), node.short());
        return Err(RpcError::new(ErrorKind::Denied, reason));
    }
    let api = cx.api().map_err(|error| RpcError::new(error.kind, error.text))?;
    drop(stead_http::answer(&api, Drain { all_nodes: true, ..drain }.request(), Hop::Node).await);
    Ok(())
}

//! Reads the feed from the leader: from the state in this process, or by RPC. A follower's own
//! state is not used, because it can be far behind after a restart.

use stead_client::ClientEndpoint;
use stead_feature::api_error;
use stead_feature::feed::{QUERY_TIMEOUT, follow};
use stead_model::Index;
use stead_server::Server;

use crate::feature::Ingress;
use crate::feature::feed::{self, Feed, Query, rpc};

/// Waits for a feed that differs from the one that `query` names. Cancel-safe.
pub(super) async fn next(ingress: &Ingress, node: &ClientEndpoint, query: &Query) -> Feed {
    let Some(server) = &ingress.server else { return read(ingress, node, query, None).await };
    let mut leadership = server.raft().leadership();
    loop {
        let leader = leadership.borrow_and_update().is_leader().then_some(server);
        tokio::select! {
            biased;
            Ok(()) = leadership.changed() => {}
            feed = read(ingress, node, query, leader) => return feed,
        }
    }
}

/// `leader` is this agent's server, if it leads.
async fn read(
    ingress: &Ingress,
    node: &ClientEndpoint,
    query: &Query,
    leader: Option<&Server>,
) -> Feed {
    let id = &node.node().id.clone();
    let call = || async move {
        node.following().await;
        let Some(server) = leader else {
            return ingress.call_rpc(rpc::FEED, query, QUERY_TIMEOUT).await;
        };
        feed::watch(server, Some(id), query).await.map(Some).map_err(|it| api_error(&it))
    };
    // Allocations must not wait for a table that an earlier release never sends.
    let on_unsupported = || ingress.applied.send_modify(|applied| applied.index = Index::MAX);
    follow(rpc::FEED, call, on_unsupported).await
}

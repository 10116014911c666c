//! Reads the catalog from the leader: from the state in this process, or by RPC. A follower's own
//! state is not used, because it can be far behind after a restart.

use std::time::Duration;

use stead_client::{ClientEndpoint, UpstreamError};
use stead_model::Index;
use stead_sys::error::{self, ErrorKind};

use crate::agent::ingress::Ingress;
use crate::cluster::ingress::{self, Catalog, Query, rpc};

/// Delay after a failure. It doubles with each further one.
const MIN_RETRY_INTERVAL: Duration = Duration::from_millis(50);
const MAX_RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Delay until a leader of an earlier release is queried again.
const UNSUPPORTED_INTERVAL: Duration = Duration::from_secs(15);
/// Time that a response may take beyond the server's wait.
const RPC_MARGIN: Duration = Duration::from_secs(30);

/// Waits for a catalog that differs from the one that `query` names. Cancel-safe.
pub(super) async fn next(ingress: &Ingress, node: &ClientEndpoint, query: &Query) -> Catalog {
    let Some(server) = &ingress.server else { return retry(ingress, node, query, false).await };
    let mut leadership = server.raft().leadership();
    loop {
        let is_leader = leadership.borrow_and_update().is_leader();
        tokio::select! {
            biased;
            Ok(()) = leadership.changed() => {}
            catalog = retry(ingress, node, query, is_leader) => return catalog,
        }
    }
}

async fn retry(
    ingress: &Ingress,
    node: &ClientEndpoint,
    query: &Query,
    is_leader: bool,
) -> Catalog {
    let (id, mut interval) = (node.node().id.clone(), MIN_RETRY_INTERVAL);
    loop {
        let result = match ingress.server.as_ref().filter(|_| is_leader) {
            Some(server) => {
                ingress::watch(server, Some(&id), query).await.map(Some).map_err(|error| {
                    UpstreamError { kind: error.kind(), reason: error::chain(&error) }
                })
            }
            None => call(node, query).await,
        };
        match result {
            Ok(Some(catalog)) => return catalog,
            Ok(None) => interval = MIN_RETRY_INTERVAL,
            Err(error) if error.reason.contains("unknown RPC") => {
                tracing::debug!("ingress: the leader runs a release without an ingress");
                // Allocations must not wait for a table.
                ingress.applied.send_modify(|applied| applied.index = Index::MAX);
                tokio::time::sleep(UNSUPPORTED_INTERVAL).await;
            }
            Err(error) => {
                tracing::debug!(%error, "ingress: failed to read the routes; keeping the last ones");
                tokio::time::sleep(interval).await;
                interval = (interval * 2).min(MAX_RETRY_INTERVAL);
            }
        }
    }
}

async fn call(node: &ClientEndpoint, query: &Query) -> Result<Option<Catalog>, UpstreamError> {
    // Only a registered node can authenticate.
    node.registered().await;
    let (id, request) = (node.node().id.clone(), serde_json::json!(query));
    let limit = rpc::MAX_WAIT + RPC_MARGIN;
    let response = node.upstream().ingress_call(&id, rpc::CATALOG, request, limit).await?;
    // The decoder's message could quote a key.
    serde_json::from_value(response).map_err(|_| UpstreamError {
        kind: ErrorKind::Internal,
        reason: "failed to decode the catalog of the ingress".to_owned(),
    })
}

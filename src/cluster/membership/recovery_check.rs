//! Checks, before a forced recovery takes effect, that the lost peers are still down.

use std::path::Path;

use super::bootstrap::{IDENTIFY_PATH, LIVENESS_TIMEOUT};
use super::bootstrap_expect::{BootstrapState, PeerHello};
use crate::cluster::rpc::peers::PeerPool;

/// Cancels the pending recovery in `directory` if enough peers are reachable again. They may have
/// formed a quorum, and the recovery would discard writes that they acknowledged.
pub(crate) async fn cancel_if_peers_returned(directory: &Path, peers: &PeerPool) {
    let lost_peers = stead_raft::peers_to_remove(directory);
    let probes = lost_peers.iter().map(|(id, address)| async move {
        let identify = async {
            let conn = peers.conn(address).await?;
            conn.call::<_, PeerHello>(IDENTIFY_PATH, &(), LIVENESS_TIMEOUT).await
        };
        let found = tokio::time::timeout(LIVENESS_TIMEOUT, identify).await.ok()?.ok()?;
        // A server that lost its data has a new ID and nothing to lose.
        let is_reachable =
            found.id == *id && found.standing == BootstrapState::Belongs && !found.is_outcast;
        is_reachable.then_some(address.as_str())
    });
    let reachable: Vec<&str> =
        futures::future::join_all(probes).await.into_iter().flatten().collect();
    // Together with this server, they form a majority.
    if reachable.is_empty() || reachable.len() < lost_peers.len().div_ceil(2) {
        return;
    }
    let reachable = reachable.join(", ");
    match stead_raft::cancel_recovery(directory) {
        Ok(()) => tracing::warn!(
            "cancelled `stead operator raft recover` and starting normally: {reachable} is \
             reachable again"
        ),
        Err(error) => {
            tracing::warn!(%error, "failed to cancel the recovery: {reachable} is reachable again but will be removed");
        }
    }
}

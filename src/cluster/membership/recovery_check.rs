//! Checks, before a forced recovery takes effect, that the lost peers are still down.

use std::path::Path;

use super::bootstrap::{ALIVE, WHO};
use super::bootstrap_expect::{Introduction, Standing};
use crate::cluster::rpc::peers::Peers;

/// Cancels the pending recovery in `directory` if enough peers are reachable again. They may have
/// formed a quorum, and the recovery would discard writes that they acknowledged.
pub(crate) async fn reconsider(directory: &Path, peers: &Peers) {
    let given_up = stead_raft::given_up(directory);
    let asked = given_up.iter().map(|(id, address)| async move {
        let who = async {
            let line = peers.line(address).await?;
            line.ask::<_, Introduction>(WHO, &(), ALIVE).await
        };
        let found = tokio::time::timeout(ALIVE, who).await.ok()?.ok()?;
        // A server that lost its data has a new ID and nothing to lose.
        let is_back = found.id == *id && found.standing == Standing::Belongs && !found.is_outcast;
        is_back.then_some(address.as_str())
    });
    let back: Vec<&str> = futures::future::join_all(asked).await.into_iter().flatten().collect();
    // Together with this server, they form a majority.
    if back.is_empty() || back.len() < given_up.len().div_ceil(2) {
        return;
    }
    let back = back.join(", ");
    match stead_raft::withdraw(directory) {
        Ok(()) => tracing::warn!(
            "cancelled `stead operator raft recover` and starting normally: {back} is \
             reachable again"
        ),
        Err(error) => tracing::warn!(%error, "failed to cancel the recovery: {back} is reachable again but will be removed"),
    }
}

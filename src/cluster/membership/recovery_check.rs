//! ◇ Before a server goes on alone, as it was told to: whether those that it would give up are there again.

use std::path::Path;

use super::bootstrap::{ALIVE, WHO};
use super::bootstrap_expect::{Introduction, Standing};
use crate::cluster::rpc::peers::Peers;

/// Has the server whose log is in `directory` start as before when enough others have come back since its recovery was asked for. They
/// may have gone on together, and what they told people to be done would be lost.
pub(crate) async fn reconsider(directory: &Path, peers: &Peers) {
    let given_up = stead_raft::given_up(directory);
    let asked = given_up.iter().map(|(id, address)| async move {
        let who = async {
            let line = peers.line(address).await?;
            line.ask::<_, Introduction>(WHO, &(), ALIVE).await
        };
        let found = tokio::time::timeout(ALIVE, who).await.ok()?.ok()?;
        // One that lost its data is another since, and has nothing that could be lost.
        let is_back = found.id == *id && found.standing == Standing::Belongs && !found.is_outcast;
        is_back.then_some(address.as_str())
    });
    let back: Vec<&str> = futures::future::join_all(asked).await.into_iter().flatten().collect();
    // With this one they are most of the cluster.
    if back.is_empty() || back.len() < given_up.len().div_ceil(2) {
        return;
    }
    let back = back.join(", ");
    match stead_raft::withdraw(directory) {
        Ok(()) => tracing::warn!(
            "this server starts as before, not alone as `stead operator raft recover` wanted: {back} answers again"
        ),
        Err(error) => tracing::warn!(%error, "{back} answers again, and is given up all the same"),
    }
}

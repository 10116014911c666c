//! Safety checks around a forced recovery. A recovery is accepted only after quorum is lost, and
//! takes effect at the next start only if the lost peers are still down. `stead_raft` rewrites the
//! log.

use std::path::Path;

use stead_sys::error::{self, Error, ErrorKind};

use super::bootstrap_expect::BootstrapState;
use super::local_server::LocalServer;
use super::protocol::{RPC_TIMEOUT, identify};
use crate::RpcError;
use crate::rpc::peers::PeerPool;

/// Prepares a forced recovery and stops the agent. After a restart, this server is a
/// single-server cluster.
pub(super) fn request_recovery(local: &LocalServer, directory: &Path) -> Result<(), RpcError> {
    if !local.raft.is_lost() {
        let text = if local.raft.is_led() {
            "this server has a leader, so there is nothing to recover; hint: `stead \
             operator shrink -to 1` reduces three servers to one"
        } else {
            "this server had a leader moments ago, so quorum is not lost yet; hint: retry \
             in a few seconds"
        };
        return Err(RpcError::new(ErrorKind::Conflict, text));
    }
    if local.raft.members().is_empty() {
        let text = "this server is not in a cluster yet, so there is nothing to recover";
        let hint = "to bootstrap a single server, start it with `bootstrap_expect = 1`";
        return Err(Error::conflict(text).hint(hint).into());
    }
    let address = &local.member.address;
    let voters =
        local.raft.members().into_iter().filter(|server| server.role == stead_raft::Role::Voter);
    let others = voters.filter(|server| server.id != local.raft.id());
    let lost = others.map(|server| (server.id, server.member.address)).collect();
    let prepared = stead_raft::prepare_recovery(directory, (local.raft.id(), address), lost);
    prepared.map_err(|error| RpcError::new(ErrorKind::Internal, error::chain(&error)))?;
    // Shut down as on a normal stop. systemd then restarts the agent.
    nix::sys::signal::raise(nix::sys::signal::Signal::SIGTERM).map_err(|error| {
        RpcError::new(ErrorKind::Internal, format!("failed to stop this agent: {error}"))
    })
}

/// Cancels the pending recovery in `directory` if enough peers are reachable again. They may have
/// formed a quorum, and the recovery would discard writes that they acknowledged.
pub async fn cancel_if_peers_returned(directory: &Path, peers: &PeerPool) {
    let lost_peers = stead_raft::peers_to_remove(directory);
    let probes = lost_peers.iter().map(|(id, address)| async move {
        let found = identify(peers, address, RPC_TIMEOUT).await?;
        // A server that lost its data has a new ID and nothing to lose.
        let is_reachable =
            found.id == *id && found.state == BootstrapState::Member && !found.is_fenced;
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

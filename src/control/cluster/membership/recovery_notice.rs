//! Notifies the servers that a forced recovery removed, so that they fence themselves.
//!
//! They also learn it when they call the survivor, but it may have a new address or a closed port.
//! Two of them would then elect a leader, and run the jobs a second time.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use serde::{Deserialize, Serialize};

use super::local_server::LocalServer;
use super::protocol::{RECOVERED_PATH, RPC_TIMEOUT};
use crate::rpc::server_addresses::ServerAddresses;

/// Well below the time after which a new leader declares the survivor's node lost.
const NOTICE_INTERVAL: Duration = Duration::from_secs(5);

/// The result of a forced recovery. It names servers by ID, because addresses are reused.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct RecoveryNotice {
    survivor: u64,
    removed: BTreeSet<u64>,
    /// The addresses of the recovered cluster's servers.
    addresses: Vec<String>,
}

/// Sends the notice to the former peers until their addresses belong to members again. Returns at
/// once on a server that was never recovered.
pub(super) async fn announce(local: &LocalServer, peers: &ServerAddresses) {
    let removed = local.raft.removed_by_recovery();
    if removed.is_empty() {
        return;
    }
    while !local.raft.is_outcast() {
        let addresses: Vec<String> = local.member_addresses().into_values().collect();
        let mut former = [peers.advertised(), peers.former()].concat();
        former.retain(|address| !addresses.contains(address));
        if former.is_empty() {
            return;
        }
        let notice =
            RecoveryNotice { survivor: local.raft.id(), removed: removed.clone(), addresses };
        let mut calls = Vec::new();
        for address in &former {
            calls.push(send(local, address, &notice));
        }
        join_all(calls).await;
        tokio::time::sleep(NOTICE_INTERVAL).await;
    }
}

async fn send(local: &LocalServer, address: &str, notice: &RecoveryNotice) {
    // Failures are normal: the server is off, and may never return.
    if let Ok(Ok(conn)) = tokio::time::timeout(RPC_TIMEOUT, local.peers.conn(address)).await {
        conn.call(RECOVERED_PATH, notice, RPC_TIMEOUT).await.unwrap_or(());
    }
}

/// Fences this server if the notice names it. Stores the cluster's addresses for its node, and for
/// its return as a new member.
pub(super) fn accept(local: &LocalServer, peers: &ServerAddresses, notice: RecoveryNotice) {
    // A server that was itself recovered continues without the sender on purpose.
    let is_peer = local.member_addresses().contains_key(&notice.survivor);
    if is_peer && notice.removed.contains(&local.raft.id()) {
        local.raft.fence_as_removed(notice.survivor);
        peers.update(notice.addresses);
    }
}

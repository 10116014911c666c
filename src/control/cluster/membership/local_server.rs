//! This server's identity and its view of its peers. Every other membership module builds on it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use stead_raft::{Member, RaftHandle};
use stead_sys::ids;
use stead_sys::sort::CollectMap as _;

use super::bootstrap_expect::{BootstrapState, DiscoveredPeers, PeerHello};
use super::protocol::{HELLO_PATH, LIVENESS_TIMEOUT, RPC_TIMEOUT, identify};
use crate::rpc::peers::PeerPool;
use crate::{RpcError, lock};

/// The server in this process. Cheap to clone; clones share state.
#[derive(Debug, Clone)]
pub struct LocalServer {
    pub(super) raft: RaftHandle,
    /// Random per-process ID. Distinguishes a cloned machine that has the same server ID.
    pub(super) process: Arc<str>,
    /// This server's current record, which may be newer than the one in the Raft membership.
    pub(super) member: Member,
    /// Connections that this server has dialed.
    pub(super) peers: PeerPool,
    /// Includes callback connections.
    pub(super) any_route: PeerPool,
    state: BootstrapState,
    /// Never held across an await.
    discovered: Arc<Mutex<DiscoveredPeers>>,
}

impl LocalServer {
    /// `state` applies until the server is a member of a cluster.
    pub fn new(raft: RaftHandle, member: Member, state: BootstrapState, peers: PeerPool) -> Self {
        let expect = match state {
            BootstrapState::Expecting { expect } => expect,
            BootstrapState::Joining => 0,
            BootstrapState::Member | BootstrapState::Ephemeral => 1,
        };
        let discovered = DiscoveredPeers::new(raft.id(), member.clone(), expect);
        let discovered = Arc::new(Mutex::new(discovered));
        let (peers, any_route) = (peers.direct(), peers);
        Self { raft, process: ids::uuid().into(), member, peers, any_route, state, discovered }
    }

    /// Returns the addresses in the Raft membership, by server ID.
    pub(super) fn member_addresses(&self) -> BTreeMap<u64, String> {
        self.raft.members().into_iter().map(|it| (it.id, it.member.address)).collect_map()
    }

    pub(super) fn discovered(&self) -> MutexGuard<'_, DiscoveredPeers> {
        lock(&self.discovered)
    }

    pub(super) fn hello(&self) -> PeerHello {
        let (id, process) = (self.raft.id(), self.process.to_string());
        let members = self.raft.members();
        if members.is_empty() || self.state == BootstrapState::Ephemeral {
            let known = self.discovered().known().clone();
            return PeerHello { id, process, state: self.state, is_fenced: false, known };
        }
        let members = members.into_iter().map(|status| (status.id, status.member));
        let known = members.chain([(id, self.member.clone())]).collect();
        let is_fenced = self.raft.is_outcast();
        PeerHello { id, process, state: BootstrapState::Member, is_fenced, known }
    }

    /// Returns the hello of the server at `address`, or `None` if no live server is there.
    pub(super) async fn identify(&self, address: &str) -> Option<PeerHello> {
        identify(&self.peers, address, self.raft.scaled(LIVENESS_TIMEOUT)).await
    }

    /// Exchanges hellos with the server at `address`.
    pub(super) async fn greet(
        &self,
        address: &str,
        own: &PeerHello,
    ) -> Result<PeerHello, RpcError> {
        self.peers.conn(address).await?.call(HELLO_PATH, own, self.raft.scaled(RPC_TIMEOUT)).await
    }

    /// Greets the server at `address`, and records its address and its peers.
    pub(super) async fn meet(&self, address: &str) -> Result<PeerHello, RpcError> {
        let hello = self.greet(address, &self.hello()).await?;
        if hello.id != self.raft.id() {
            self.record_address(&hello);
            self.discovered().merge(&hello);
        }
        Ok(hello)
    }

    /// Returns whether the Raft membership contains this server's current record.
    pub(super) fn is_known(&self) -> bool {
        let id = self.raft.id();
        self.raft.members().iter().any(|known| known.id == id && known.member == self.member)
    }

    /// Routes Raft traffic to the reported address. If all servers have moved, no leader can be
    /// elected to commit the new addresses.
    pub(super) fn record_address(&self, other: &PeerHello) {
        if self.raft.is_led() && self.stale_address(other).is_some() {
            // The leader detects the change and replicates it.
            return;
        }
        if let Some(member) = other.known.get(&other.id) {
            self.peers.record_address(other.id, &member.address);
        }
    }

    /// Returns a member's address in the Raft membership if it differs from the one that the member
    /// reports.
    fn stale_address(&self, other: &PeerHello) -> Option<String> {
        let reported = other.known.get(&other.id)?;
        let known = self.raft.members().into_iter().find(|known| known.id == other.id)?;
        Some(known.member.address).filter(|address| *address != reported.address)
    }
}

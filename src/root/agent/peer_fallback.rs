//! `Upstream` for the node of a server that the cluster may fence or remove.
//!
//! The state of such a server is frozen, so its node would keep running tasks that have moved. The
//! node then uses the server's former peers, as a client-only agent does.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use serde_json::Value;
use stead_client::bridge_subnet::Assignment;
use stead_client::discovery::placed::{PlacedQuery, PlacedServices};
use stead_client::upstream::{SelfDrain, TaskIdentity, WatchQuery, WatchResult};
use stead_client::{DesiredAllocs, Lease, Upstream, UpstreamError};
use stead_cluster::rpc::remote_upstream::RemoteUpstream;
use stead_cluster::rpc::server_addresses::ServerAddresses;
use stead_model::isolation::RemoteMembers;
use stead_model::vault::{StoreReply, StoreRequest};
use stead_model::volume_call::ServerCall;
use stead_model::{Allocation, Index, Node, NodeId, consul};
use stead_raft::RaftHandle;
use stead_sys::error::ErrorKind;
use tokio::sync::watch;

use super::upstream::LocalUpstream;

type Call<'a, T> = BoxFuture<'a, Result<T, UpstreamError>>;

/// Selects the local server or its peers, at each registration and heartbeat.
#[derive(Debug)]
pub(super) struct PeerFallback {
    pub raft: RaftHandle,
    pub local: LocalUpstream,
    pub remote: RemoteUpstream,
    /// The addresses that `remote` dials.
    pub addresses: ServerAddresses,
    /// The server's stored peers, which the survivor of a forced recovery updates.
    pub stored: ServerAddresses,
    pub uses_peers: watch::Sender<bool>,
}

impl PeerFallback {
    fn select(&self) {
        let is_out = self.raft.is_outcast() || self.raft.is_refused();
        if is_out {
            self.add_addresses();
        }
        if is_out == *self.uses_peers.borrow() {
            return;
        }
        if is_out {
            tracing::warn!("this server is out of the cluster, so its node uses the other servers");
        }
        self.uses_peers.send_replace(is_out);
    }

    /// Adds the known peers to the addresses that heartbeats have advertised.
    fn add_addresses(&self) {
        let others = self.raft.members().into_iter().filter(|it| it.id != self.raft.id());
        let others = others.map(|it| it.member.address);
        let mut all = self.addresses.advertised();
        for address in self.stored.advertised().into_iter().chain(others) {
            if !all.contains(&address) {
                all.push(address);
            }
        }
        self.addresses.set(all);
    }

    /// Makes a call that fails when the selection changes, so that a blocking query is repeated.
    fn route<'a, T: Send + 'a>(
        &'a self,
        start: impl FnOnce(&'a (dyn Upstream + 'static)) -> Call<'a, T>,
    ) -> Call<'a, T> {
        let mut changes = self.uses_peers.subscribe();
        let uses_peers = *changes.borrow_and_update();
        let call = if uses_peers { start(&self.remote) } else { start(&self.local) };
        Box::pin(async move {
            tokio::select! {
                biased;
                result = call => result,
                _ = changes.changed() => {
                    let reason = "the node has switched to another server".to_owned();
                    Err(UpstreamError { kind: ErrorKind::Unavailable, reason })
                }
            }
        })
    }
}

impl Upstream for PeerFallback {
    fn register(&self, node: Arc<Node>) -> Call<'_, Lease> {
        Box::pin(async move { Ok(self.register_with_subnet(node).await?.0) })
    }

    fn register_with_subnet(&self, node: Arc<Node>) -> Call<'_, (Lease, Option<Assignment>)> {
        self.local.set_secret(&node);
        self.remote.set_secret(&node);
        self.select();
        self.route(|to| to.register_with_subnet(node))
    }

    fn heartbeat(&self, node: &NodeId) -> Call<'_, Lease> {
        self.select();
        self.route(|to| to.heartbeat(node))
    }

    fn desired(&self, node: &NodeId, after: Index) -> Call<'_, DesiredAllocs> {
        self.route(|to| to.desired(node, after))
    }

    fn learn(
        &self,
        node: &NodeId,
        query: WatchQuery,
        after: Index,
    ) -> Call<'_, (Index, WatchResult)> {
        self.route(|to| to.learn(node, query, after))
    }

    fn peers(&self, node: &NodeId, known: Vec<IpAddr>) -> Call<'_, Vec<IpAddr>> {
        self.route(|to| to.peers(node, known))
    }

    fn network_members(
        &self,
        node: &NodeId,
        known: Option<RemoteMembers>,
    ) -> Call<'_, RemoteMembers> {
        self.route(|to| to.network_members(node, known))
    }

    fn placed_services(
        &self,
        node: &NodeId,
        query: PlacedQuery,
        known: Option<PlacedServices>,
    ) -> Call<'_, PlacedServices> {
        self.route(|to| to.placed_services(node, query, known))
    }

    fn vault_call(
        &self,
        node: &NodeId,
        by: TaskIdentity,
        request: StoreRequest,
    ) -> Call<'_, StoreReply> {
        self.route(|to| to.vault_call(node, by, request))
    }

    fn volume_call(&self, node: &NodeId, call: ServerCall) -> Call<'_, Value> {
        self.route(|to| to.volume_call(node, call))
    }

    fn drain_self(&self, node: &NodeId, step: SelfDrain) -> Call<'_, bool> {
        self.route(|to| to.drain_self(node, step))
    }

    fn consul_read(
        &self,
        node: &NodeId,
        request: consul::Request,
        after: Index,
    ) -> Call<'_, (Index, consul::Response)> {
        self.route(|to| to.consul_read(node, request, after))
    }

    fn consul_keys(
        &self,
        node: &NodeId,
        request: consul::Request,
        after: Index,
    ) -> Call<'_, (Index, consul::Response)> {
        self.route(|to| to.consul_keys(node, request, after))
    }

    fn ingress_call(
        &self,
        node: &NodeId,
        method: &str,
        request: Value,
        timeout: Duration,
    ) -> Call<'_, Value> {
        self.route(|to| to.ingress_call(node, method, request, timeout))
    }

    fn update(&self, node: &NodeId, allocs: Vec<Allocation>) -> Call<'_, ()> {
        self.route(|to| to.update(node, allocs))
    }
}

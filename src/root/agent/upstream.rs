//! `Upstream` for a client whose agent also runs a server: direct calls instead of RPC.

use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde_json::Value;
use stead_client::bridge_subnet::Assignment;
use stead_client::discovery::placed::{PlacedQuery, PlacedServices};
use stead_client::upstream::{TaskIdentity, WatchQuery, WatchResult};
use stead_client::{DesiredAllocs, Lease, Upstream, UpstreamError};
use stead_cluster::bridge_subnets;
use stead_cluster::rpc::consul_endpoint;
use stead_cluster::rpc::remote_upstream::RemoteUpstream;
use stead_cluster::rpc::vault_endpoint;
use stead_cluster::rpc::watch_endpoint::{
    dependent_services, network_members, peers, placed_services, watch,
};
use stead_model::isolation::RemoteMembers;
use stead_model::vault::{StoreReply, StoreRequest};
use stead_model::volume_call::ServerCall;
use stead_model::{AllocId, Allocation, Index, Node, NodeId, NodeStatus, Registration};
use stead_server::{AllocCursor, NodeAllocs, Server, ServerError};
use stead_state::{State, Table, Topic};
use stead_sys::error;

/// Calls the server in this process, and forwards writes to the leader when that server is a
/// follower.
#[derive(Debug)]
pub(crate) struct LocalUpstream {
    server: Server,
    /// `None` if RPC is not configured.
    remote: Option<RemoteUpstream>,
    /// Cursor of the last response to the client. Never held across an await.
    cursor: Mutex<AllocCursor>,
}

impl LocalUpstream {
    pub(crate) fn new(server: Server, remote: Option<RemoteUpstream>) -> Self {
        Self { server, remote, cursor: Mutex::default() }
    }

    /// Stores the node's secret for calls to the leader.
    pub(super) fn set_secret(&self, node: &Node) {
        if let Some(remote) = &self.remote {
            remote.set_secret(node);
        }
    }

    /// Returns the connection to the leader, unless the local server is the leader.
    fn leader(&self) -> Option<&RemoteUpstream> {
        self.remote.as_ref().filter(|_| !self.server.is_leading())
    }
}

fn upstream_error(error: &ServerError) -> UpstreamError {
    UpstreamError { kind: error.kind(), reason: error::chain(error) }
}

impl Upstream for LocalUpstream {
    fn register(&self, node: Arc<Node>) -> BoxFuture<'_, Result<Lease, UpstreamError>> {
        self.register_with_subnet(node).map(|result| Ok(result?.0)).boxed()
    }

    fn register_with_subnet(
        &self,
        node: Arc<Node>,
    ) -> BoxFuture<'_, Result<(Lease, Option<Assignment>), UpstreamError>> {
        async move {
            if let Some(leader) = self.leader() {
                return leader.register_with_subnet(node).await;
            }
            let (lease, subnet) = bridge_subnets::register(&self.server, Node::clone(&node))
                .await
                .map_err(|error| upstream_error(&error))?;
            Ok((Lease::from(lease), subnet))
        }
        .boxed()
    }

    fn heartbeat(&self, node: &NodeId) -> BoxFuture<'_, Result<Lease, UpstreamError>> {
        let node = node.clone();
        async move {
            if let Some(leader) = self.leader() {
                return leader.heartbeat(&node).await;
            }
            let lease =
                self.server.heartbeat(&node).await.map_err(|error| upstream_error(&error))?;
            Ok(Lease::from(lease))
        }
        .boxed()
    }

    fn desired(
        &self,
        node: &NodeId,
        after: Index,
    ) -> BoxFuture<'_, Result<DesiredAllocs, UpstreamError>> {
        let node = node.clone();
        async move {
            // After a reboot, a follower's state still has the allocations that a failover has
            // replaced. The client ignores later responses that are older than this one.
            if let Some(leader) = self.leader().filter(|_| after == 0) {
                return leader.desired(&node, after).await;
            }
            let cursor = *self.cursor.lock().unwrap_or_else(PoisonError::into_inner);
            let was_empty = after > 0 && self.server.state().jobs().next().is_none();
            let NodeAllocs { index, cluster, allocs, seen: cursor, term } =
                self.server.node_allocs(&node, after, cursor).await;
            // A restored state can change this node's subnet. An idle node adopts it once the snapshot's
            // nodes have reported theirs, or are down.
            let changes = self
                .server
                .watch()
                .wait_for(&[Topic::Table(Table::Nodes), Topic::AllocsOfNode(node.clone())]);
            let is_early = |state: &State| {
                state.allocs_by_node(&node).next().is_none()
                    && state.nodes().any(|it| it.status == NodeStatus::Initializing)
            };
            while was_empty && is_early(&self.server.state()) {
                changes.changed().await;
            }
            *self.cursor.lock().unwrap_or_else(PoisonError::into_inner) = cursor;
            Ok(DesiredAllocs { index, cluster, allocs, term, epoch: 0 })
        }
        .boxed()
    }

    fn learn(
        &self,
        node: &NodeId,
        query: WatchQuery,
        after: Index,
    ) -> BoxFuture<'_, Result<(Index, WatchResult), UpstreamError>> {
        let node = node.clone();
        async move {
            let result = watch(&self.server, &node, &query, after).await;
            result.map_err(|error| upstream_error(&error))
        }
        .boxed()
    }

    fn peers(
        &self,
        _node: &NodeId,
        known: Vec<IpAddr>,
    ) -> BoxFuture<'_, Result<Vec<IpAddr>, UpstreamError>> {
        async move { Ok(peers(&self.server, &known).await) }.boxed()
    }

    fn network_members(
        &self,
        node: &NodeId,
        known: Option<RemoteMembers>,
    ) -> BoxFuture<'_, Result<RemoteMembers, UpstreamError>> {
        let node = node.clone();
        async move { Ok(network_members(&self.server, &node, known.as_ref()).await) }.boxed()
    }

    fn placed_services(
        &self,
        node: &NodeId,
        query: PlacedQuery,
        known: Option<PlacedServices>,
    ) -> BoxFuture<'_, Result<PlacedServices, UpstreamError>> {
        let node = node.clone();
        async move { Ok(placed_services(&self.server, &node, &query, known).await) }.boxed()
    }

    fn dependent_services(
        &self,
        node: &NodeId,
        alloc: AllocId,
        known: Option<Vec<Registration>>,
    ) -> BoxFuture<'_, Result<Vec<Registration>, UpstreamError>> {
        let node = node.clone();
        async move { Ok(dependent_services(&self.server, &node, &alloc, known).await) }.boxed()
    }

    fn vault_call(
        &self,
        node: &NodeId,
        by: TaskIdentity,
        request: StoreRequest,
    ) -> BoxFuture<'_, Result<StoreReply, UpstreamError>> {
        let node = node.clone();
        async move {
            let result = vault_endpoint::serve(&self.server, &node, &by, &request).await;
            result.map_err(|error| upstream_error(&error))
        }
        .boxed()
    }

    fn volume_call(
        &self,
        node: &NodeId,
        call: ServerCall,
    ) -> BoxFuture<'_, Result<Value, UpstreamError>> {
        let node = node.clone();
        async move {
            if let Some(leader) = self.leader() {
                return leader.volume_call(&node, call).await;
            }
            self.server.serve_node_call(&node, call).await.map_err(|error| upstream_error(&error))
        }
        .boxed()
    }

    fn drain_self(
        &self,
        node: &NodeId,
        step: stead_client::upstream::SelfDrain,
    ) -> BoxFuture<'_, Result<bool, UpstreamError>> {
        let node = node.clone();
        async move {
            if let Some(leader) = self.leader() {
                return leader.drain_self(&node, step).await;
            }
            let result = stead_cluster::self_drain::apply(&self.server, &node, step).await;
            result.map_err(|error| upstream_error(&error))
        }
        .boxed()
    }

    fn consul_read(
        &self,
        node: &NodeId,
        request: stead_model::consul::Request,
        after: Index,
    ) -> BoxFuture<'_, Result<(Index, stead_model::consul::Response), UpstreamError>> {
        let node = node.clone();
        async move {
            let result = consul_endpoint::read(&self.server, &node, &request, after).await;
            result.map_err(|error| upstream_error(&error))
        }
        .boxed()
    }

    fn ingress_call(
        &self,
        node: &NodeId,
        method: &str,
        request: Value,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Value, UpstreamError>> {
        match &self.remote {
            Some(remote) => remote.ingress_call(node, method, request, timeout),
            None => std::future::ready(Err(upstream_error(&ServerError::NoLeader))).boxed(),
        }
    }

    fn update(
        &self,
        node: &NodeId,
        allocs: Vec<Allocation>,
    ) -> BoxFuture<'_, Result<(), UpstreamError>> {
        let node = node.clone();
        async move {
            if let Some(leader) = self.leader() {
                return leader.update(&node, allocs).await;
            }
            self.server
                .update_allocs(allocs)
                .await
                .map(drop)
                .map_err(|error| upstream_error(&error))
        }
        .boxed()
    }
}

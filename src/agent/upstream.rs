//! `Upstream` for a client whose agent also runs a server: direct calls instead of RPC.

use std::sync::{Arc, Mutex, PoisonError};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use stead_client::upstream::{Question, Told};
use stead_client::{Desired, Lease, Upstream, UpstreamError};
use stead_model::{Allocation, Index, Node, NodeId};
use stead_server::{NodeAllocs, SeenAllocs, Server, ServerError};
use stead_sys::error;

use crate::cluster::rpc::remote_upstream::Servers;
use crate::cluster::rpc::watch_endpoint::learn;

/// Calls the server in this process, and forwards writes to the leader when that server is a
/// follower.
#[derive(Debug)]
pub(crate) struct OwnServer {
    server: Server,
    /// `None` if RPC is not configured.
    others: Option<Servers>,
    /// Cursor of the last response to the client. Never held across an await.
    seen: Mutex<SeenAllocs>,
}

impl OwnServer {
    pub(crate) fn new(server: Server, others: Option<Servers>) -> Self {
        Self { server, others, seen: Mutex::default() }
    }

    /// Returns the connection to the leader, unless the local server is the leader.
    fn leader(&self) -> Option<&Servers> {
        self.others.as_ref().filter(|_| !self.server.is_leading())
    }
}

fn refused(error: &ServerError) -> UpstreamError {
    UpstreamError { kind: error.kind(), reason: error::chain(error) }
}

impl Upstream for OwnServer {
    fn register(&self, node: Arc<Node>) -> BoxFuture<'_, Result<Lease, UpstreamError>> {
        async move {
            if let Some(others) = &self.others {
                others.know(&node);
            }
            if let Some(leader) = self.leader() {
                return leader.register(node).await;
            }
            let lease = self
                .server
                .register_node(Node::clone(&node))
                .await
                .map_err(|error| refused(&error))?;
            Ok(Lease::from(lease))
        }
        .boxed()
    }

    fn heartbeat(&self, node: &NodeId) -> BoxFuture<'_, Result<Lease, UpstreamError>> {
        let node = node.clone();
        async move {
            if let Some(leader) = self.leader() {
                return leader.heartbeat(&node).await;
            }
            let lease = self.server.heartbeat(&node).await.map_err(|error| refused(&error))?;
            Ok(Lease::from(lease))
        }
        .boxed()
    }

    fn desired(
        &self,
        node: &NodeId,
        after: Index,
    ) -> BoxFuture<'_, Result<Desired, UpstreamError>> {
        let node = node.clone();
        async move {
            let seen = *self.seen.lock().unwrap_or_else(PoisonError::into_inner);
            let NodeAllocs { index, cluster, allocs, seen, term } =
                self.server.node_allocs(&node, after, seen).await;
            *self.seen.lock().unwrap_or_else(PoisonError::into_inner) = seen;
            Ok(Desired { index, cluster, allocs, term, epoch: 0 })
        }
        .boxed()
    }

    fn learn(
        &self,
        node: &NodeId,
        question: Question,
        after: Index,
    ) -> BoxFuture<'_, Result<(Index, Told), UpstreamError>> {
        let node = node.clone();
        async move {
            let learned = learn(&self.server, &node, &question, after).await;
            learned.map_err(|error| refused(&error))
        }
        .boxed()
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
            self.server.update_allocs(allocs).await.map(drop).map_err(|error| refused(&error))
        }
        .boxed()
    }
}

//! `Upstream` over RPC, for a client that does not run in the leader's process.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use stead_client::upstream::{Question, Told};
use stead_client::{Desired, Lease, Upstream, UpstreamError};
use stead_model::{Allocation, Index, Node, NodeId};
use stead_server::{Reign, SeenAllocs};
use stead_sys::error::Kind;

use super::node_endpoint::{AskDesired, AskLearn, IsDesired, Leased, Proof, Register, Update};
use super::registration_status::Welcome;
use super::server_picker::Way;
use crate::cluster::RpcError;

/// Timeout of an ordinary RPC.
const PATIENCE: Duration = Duration::from_secs(15);
/// Timeout of a blocking query. It exceeds the server's maximum wait.
const LONG_PATIENCE: Duration = Duration::from_secs(330);

/// Connection from a client to remote servers.
#[derive(Debug)]
pub(crate) struct Servers {
    way: Way,
    /// The node's secret, set at registration. Never held across an await.
    secret: Mutex<String>,
    /// Cursor of the last response. Never held across an await.
    seen: Mutex<SeenAllocs>,
    /// Blocks calls while the servers report a duplicate node ID.
    welcome: Option<Welcome>,
}

impl Servers {
    pub(crate) fn new(way: Way) -> Self {
        Self { way, secret: Mutex::default(), seen: Mutex::default(), welcome: None }
    }

    /// Makes calls fail while the servers report that another machine has this node's ID.
    pub(crate) fn heeding(self, welcome: Welcome) -> Self {
        Self { welcome: Some(welcome), ..self }
    }

    /// Stores the node's secret for later calls.
    pub(crate) fn know(&self, node: &Node) {
        self.secret.lock().unwrap_or_else(PoisonError::into_inner).clone_from(&node.secret_id);
    }

    async fn ask<Q: Serialize + Sync, A: DeserializeOwned>(
        &self,
        path: &str,
        question: &Q,
        patience: Duration,
    ) -> Result<A, UpstreamError> {
        if let Some(welcome) = &self.welcome {
            welcome.check().await?;
        }
        let line = self.way.line().await?;
        let answer = line.ask(path, question, patience).await;
        if answer.as_ref().is_err_and(|error: &RpcError| error.kind == Kind::Unavailable) {
            // Fail over to another server.
            self.way.leave(&line).await;
        }
        Ok(answer?)
    }

    /// Sends a registration or a heartbeat.
    async fn lease<Q: Serialize + Sync>(
        &self,
        path: &str,
        question: &Q,
    ) -> Result<Lease, UpstreamError> {
        let Leased { ttl_ms, has_neighbours, reign, servers, has_acl } =
            self.ask(path, question, PATIENCE).await?;
        self.way.learn(servers, has_acl);
        let Reign { term, since } = reign;
        Ok(Lease { ttl: Duration::from_millis(ttl_ms), has_neighbours, term, since })
    }

    fn proof(&self, node: &NodeId) -> Proof {
        let secret = self.secret.lock().unwrap_or_else(PoisonError::into_inner).clone();
        Proof { node: node.clone(), secret }
    }
}

impl Upstream for Servers {
    fn register(&self, node: Arc<Node>) -> BoxFuture<'_, Result<Lease, UpstreamError>> {
        async move {
            self.know(&node);
            let question = Register { node: Node::clone(&node) };
            self.lease("/node/register", &question).await
        }
        .boxed()
    }

    fn heartbeat(&self, node: &NodeId) -> BoxFuture<'_, Result<Lease, UpstreamError>> {
        let proof = self.proof(node);
        async move { self.lease("/node/heartbeat", &proof).await }.boxed()
    }

    fn desired(
        &self,
        node: &NodeId,
        after: Index,
    ) -> BoxFuture<'_, Result<Desired, UpstreamError>> {
        let proof = self.proof(node);
        async move {
            let seen = *self.seen.lock().unwrap_or_else(PoisonError::into_inner);
            let question = AskDesired { proof, after, seen };
            let IsDesired { index, cluster, allocs, seen, term } =
                self.ask("/node/desired", &question, LONG_PATIENCE).await?;
            *self.seen.lock().unwrap_or_else(PoisonError::into_inner) = seen;
            let allocs = allocs.into_iter().map(Arc::new).collect();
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
        let question = AskLearn { proof: self.proof(node), question, after };
        async move { self.ask("/node/learn", &question, LONG_PATIENCE).await }.boxed()
    }

    fn update(
        &self,
        node: &NodeId,
        allocs: Vec<Allocation>,
    ) -> BoxFuture<'_, Result<(), UpstreamError>> {
        let proof = self.proof(node);
        async move { self.ask("/node/update", &Update { proof, allocs }, PATIENCE).await }.boxed()
    }
}

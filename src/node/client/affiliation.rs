//! Decides whether the node follows the state of its servers.
//!
//! Servers that have lost their data, or await a snapshot, report no routes, services, variables or
//! peers. The node therefore stores the ID of its cluster, and treats other servers as unreachable
//! for every read: each consumer keeps its last result. It still registers, reports its volumes and
//! executes explicit calls. [`crate::reconcile`] keeps its allocations running.
//!
//! ```text
//! holding ──the assigned allocations satisfy `accepts`──▶ following
//!    ▲──────────the agent starts, or the servers do not know the node──────────┘
//! ```

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use serde_json::Value;
use stead_model::isolation::RemoteMembers;
use stead_model::vault::{StoreReply, StoreRequest};
use stead_model::volume_call::ServerCall;
use stead_model::{AllocId, Allocation, Index, Node, NodeId, Registration, consul};
use stead_sys::error::ErrorKind;
use stead_sys::fs::write_atomic;
use stead_sys::tasks::blocking;
use tokio::sync::watch;

use crate::ClientEndpoint;
use crate::discovery::placed::{PlacedQuery, PlacedServices};
use crate::journal::Recovered;
use crate::upstream::{
    DesiredAllocs, Lease, LeaseAndSubnet, SelfDrain, TaskIdentity, Upstream, UpstreamError,
    WatchQuery, WatchResult,
};

/// Name of the file with the cluster's ID, in the state directory.
const FILE: &str = "cluster-id";
/// Time that a read waits for the decision, which normally takes one round trip.
const DECISION_TIMEOUT: Duration = Duration::from_secs(1);

type Reply<'a, T> = BoxFuture<'a, Result<T, UpstreamError>>;

#[derive(Debug, Default)]
struct State {
    /// Empty until the node has followed a cluster that is in use.
    cluster: String,
    is_following: bool,
}

impl State {
    /// Whether the node follows the servers that sent `desired`. Another cluster takes over when it
    /// places an allocation here, when no task depends on the former one, or when an operator
    /// restores its snapshot on the servers that the node follows.
    fn accepts(&self, desired: &DesiredAllocs, has_tasks: bool) -> bool {
        let is_placed = || desired.allocs.iter().any(|alloc| !alloc.is_terminal());
        self.cluster.is_empty()
            || self.cluster == desired.cluster
            || (!desired.cluster.is_empty() && (self.is_following || !has_tasks || is_placed()))
    }
}

/// The connection to the servers, with the decision applied.
#[derive(Debug)]
pub(crate) struct Affiliation {
    servers: Arc<dyn Upstream>,
    file: PathBuf,
    state: watch::Sender<State>,
    /// The cause of the last registration's failure.
    refusal: watch::Sender<Option<String>>,
}

fn unavailable(reason: &str) -> UpstreamError {
    UpstreamError { kind: ErrorKind::Unavailable, reason: reason.to_owned() }
}

impl Affiliation {
    pub(crate) fn load(servers: Arc<dyn Upstream>, dir: &Path, recovered: &Recovered) -> Arc<Self> {
        let file = dir.join(FILE);
        // Earlier releases stored the ID only with each allocation.
        let cluster = std::fs::read_to_string(&file).unwrap_or_else(|_| {
            let rows = recovered.allocs.values().map(|(row, _)| row).filter(|row| !row.ended);
            rows.max_by_key(|row| row.since).map(|row| row.cluster.to_string()).unwrap_or_default()
        });
        let state = watch::Sender::new(State { is_following: cluster.is_empty(), cluster });
        let refusal = watch::Sender::new(Some("no response to the registration".to_owned()));
        Arc::new(Self { servers, file, state, refusal })
    }

    pub(crate) fn is_following(&self) -> bool {
        self.state.borrow().is_following
    }

    async fn following(&self) {
        // Cannot fail: `self` has the sender.
        drop(self.state.subscribe().wait_for(|state| state.is_following).await);
    }

    /// Stops following until the next [`Self::observe`].
    pub(crate) fn hold(&self) {
        self.state.send_modify(|state| state.is_following = state.cluster.is_empty());
    }

    /// Follows the node's own cluster before the registration. A server in this agent serves reads
    /// even without a leader. Cancel-safe.
    pub(crate) async fn probe(&self, node: &NodeId) {
        if !self.is_following()
            && let Ok(desired) = self.servers.desired(node, 0).await
        {
            self.state.send_modify(|state| state.is_following = state.cluster == desired.cluster);
        }
    }

    /// Decides on the servers that sent `desired`.
    pub(crate) async fn observe(&self, desired: &DesiredAllocs, has_tasks: bool) {
        if !self.state.borrow().accepts(desired, has_tasks) {
            tracing::warn!(
                "the servers lack the state of this node's cluster, so the node keeps its last \
                 routes and names; hint: restore a snapshot, or run a job on this node"
            );
            return self.hold();
        }
        let cluster = desired.cluster.clone();
        let last = self.state.send_replace(State { cluster: cluster.clone(), is_following: true });
        if last.cluster != cluster || !(last.is_following || self.file.exists()) {
            let file = self.file.clone();
            let store = move || write_atomic(&file, cluster.as_bytes(), 0o644);
            if let Err(error) = blocking(store).await {
                tracing::warn!(%error, "failed to store the ID of the node's cluster");
            }
        }
    }

    /// Lets the next agent follow any cluster.
    pub(crate) fn leave(&self) {
        // The file is missing if the cluster has had no job.
        std::fs::remove_file(&self.file).unwrap_or_default();
    }
}

impl ClientEndpoint {
    /// Waits until the servers have the state of the node's cluster. Call it before each query of a
    /// feed. Cancel-safe.
    #[doc(hidden)]
    pub async fn following(&self) {
        self.client.affiliation.following().await;
    }

    /// Returns the reason why the leader does not accept this node now, if there is one.
    #[doc(hidden)]
    pub async fn refusal(&self) -> Option<String> {
        let Affiliation { servers, refusal, .. } = &*self.client.affiliation;
        let refusal = refusal.borrow().clone();
        if refusal.is_some() {
            return refusal;
        }
        servers.heartbeat(&self.node().id).await.err().map(|error| error.reason)
    }
}

/// Implements methods that fail while the node is holding.
macro_rules! reads {
    ($($name:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {$(
        fn $name(&self, node: &NodeId, $($argument: $type),*) -> Reply<'_, $result> {
            let node = node.clone();
            Box::pin(async move {
                let decided = tokio::time::timeout(DECISION_TIMEOUT, self.following()).await;
                decided.map_err(|_| unavailable("no server of this node's cluster is reachable"))?;
                self.servers.$name(&node, $($argument),*).await
            })
        }
    )*};
}

#[deny(clippy::missing_trait_methods)]
impl Upstream for Affiliation {
    reads! {
        learn(query: WatchQuery, after: Index) -> (Index, WatchResult);
        peers(known: Vec<IpAddr>) -> Vec<IpAddr>;
        network_members(known: Option<RemoteMembers>) -> RemoteMembers;
        placed_services(query: PlacedQuery, known: Option<PlacedServices>) -> PlacedServices;
        dependent_services(alloc: AllocId, known: Option<Vec<Registration>>) -> Vec<Registration>;
        vault_call(by: TaskIdentity, request: StoreRequest) -> StoreReply;
        consul_read(request: consul::Request, after: Index) -> (Index, consul::Response);
        consul_keys(request: consul::Request, after: Index) -> (Index, consul::Response);
    }

    fn register(&self, node: Arc<Node>) -> Reply<'_, Lease> {
        Box::pin(async move { Ok(self.register_with_subnet(node).await?.0) })
    }

    fn register_with_subnet(&self, node: Arc<Node>) -> Reply<'_, LeaseAndSubnet> {
        Box::pin(async move {
            let result = self.servers.register_with_subnet(node).await;
            self.refusal.send_replace(result.as_ref().err().map(|error| error.reason.clone()));
            result
        })
    }

    fn heartbeat(&self, node: &NodeId) -> Reply<'_, Lease> {
        let sent = self.servers.heartbeat(node);
        Box::pin(async move {
            let result = sent.await;
            if result.as_ref().is_err_and(|error| error.kind == ErrorKind::NotFound) {
                self.hold();
            }
            result
        })
    }

    fn desired(&self, node: &NodeId, after: Index) -> Reply<'_, DesiredAllocs> {
        self.servers.desired(node, after)
    }

    fn volume_call(&self, node: &NodeId, call: ServerCall) -> Reply<'_, Value> {
        self.servers.volume_call(node, call)
    }

    fn drain_self(&self, node: &NodeId, step: SelfDrain) -> Reply<'_, bool> {
        self.servers.drain_self(node, step)
    }

    fn ingress_call(
        &self,
        node: &NodeId,
        method: &str,
        request: Value,
        timeout: Duration,
    ) -> Reply<'_, Value> {
        self.servers.ingress_call(node, method, request, timeout)
    }

    fn update(&self, node: &NodeId, allocs: Vec<Allocation>) -> Reply<'_, ()> {
        self.servers.update(node, allocs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_leaves_its_cluster_only_for_one_that_is_in_use() {
        let from = |id: &str| DesiredAllocs { cluster: id.to_owned(), ..DesiredAllocs::default() };
        let state = |is_following| State { cluster: "own".to_owned(), is_following };
        assert!(State::default().accepts(&from(""), false));
        assert!(state(false).accepts(&from("own"), true));
        assert!(!state(true).accepts(&from(""), false), "an idle node may serve routes");
        assert!(!state(false).accepts(&from("other"), true));
        assert!(state(false).accepts(&from("other"), false));
        assert!(state(true).accepts(&from("other"), true), "a snapshot was restored");
        let placed = DesiredAllocs { allocs: vec![Arc::default()], ..from("other") };
        assert!(state(false).accepts(&placed, true));
    }
}

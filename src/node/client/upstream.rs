//! The client's interface to the servers. The agent implements it with in-process calls or with
//! RPC.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use stead_model::isolation::RemoteMembers;
pub use stead_model::lease::Lease;
use stead_model::vault::{StoreReply, StoreRequest};
use stead_model::volume_call::ServerCall;
use stead_model::{
    AllocId, Allocation, Index, Node, NodeId, Registration, ServiceKey, ServiceRegistration,
    Variable, VariableKey, VariableMetadata,
};
use stead_sys::error::ErrorKind;

use super::bridge_subnet::Assignment;
use crate::discovery::placed::{PlacedQuery, PlacedServices};

/// Result of a registration: the node's lease, and its bridge subnet if the servers assign one.
pub type LeaseAndSubnet = (Lease, Option<Assignment>);

/// Server operations that a node uses. Any call may fail, and the client retries it.
pub trait Upstream: Debug + Send + Sync {
    /// Registers or updates the node. On success, the node is ready for allocations.
    fn register(&self, node: Arc<Node>) -> BoxFuture<'_, Result<Lease, UpstreamError>>;

    /// Like [`Self::register`], and also returns the node's bridge subnet if the servers assign one.
    fn register_with_subnet(
        &self,
        node: Arc<Node>,
    ) -> BoxFuture<'_, Result<LeaseAndSubnet, UpstreamError>> {
        Box::pin(async move { Ok((self.register(node).await?, None)) })
    }

    /// Renews the node's lease. Fails with `ErrorKind::NotFound` if the node must register again.
    fn heartbeat(&self, node: &NodeId) -> BoxFuture<'_, Result<Lease, UpstreamError>>;

    /// Returns all allocations of the node, with their jobs. Blocks for up to several minutes until
    /// a server changes one of them after index `after`.
    fn desired(
        &self,
        node: &NodeId,
        after: Index,
    ) -> BoxFuture<'_, Result<DesiredAllocs, UpstreamError>>;

    /// Returns data that a task reads, with its index. Blocks for up to several minutes until the
    /// index exceeds `after`.
    fn learn(
        &self,
        node: &NodeId,
        query: WatchQuery,
        after: Index,
    ) -> BoxFuture<'_, Result<(Index, WatchResult), UpstreamError>>;

    /// Returns the sorted public addresses of the cluster's nodes. Blocks for up to several minutes
    /// until they differ from `known`. The default never returns.
    fn peers(
        &self,
        _node: &NodeId,
        _known: Vec<IpAddr>,
    ) -> BoxFuture<'_, Result<Vec<IpAddr>, UpstreamError>> {
        Box::pin(std::future::pending())
    }

    /// Returns the network members on other nodes. Blocks for up to several minutes until they
    /// differ from `known`. The default never returns.
    fn network_members(
        &self,
        _node: &NodeId,
        _known: Option<RemoteMembers>,
    ) -> BoxFuture<'_, Result<RemoteMembers, UpstreamError>> {
        Box::pin(std::future::pending())
    }

    /// Returns the services of the allocations that are meant to run. Blocks for up to several
    /// minutes until they differ from `known`. By default, the servers lack this query.
    fn placed_services(
        &self,
        _node: &NodeId,
        _query: PlacedQuery,
        _known: Option<PlacedServices>,
    ) -> BoxFuture<'_, Result<PlacedServices, UpstreamError>> {
        let reason = "the query of placed services is not supported".to_owned();
        Box::pin(std::future::ready(Err(UpstreamError { kind: ErrorKind::NotFound, reason })))
    }

    /// Returns the services that a restart in an allocation can interrupt. Blocks for up to several
    /// minutes until they differ from `known`. By default, there are none.
    fn dependent_services(
        &self,
        _node: &NodeId,
        _alloc: AllocId,
        _known: Option<Vec<Registration>>,
    ) -> BoxFuture<'_, Result<Vec<Registration>, UpstreamError>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    /// Queries the built-in Vault store for a task. Blocks for up to several minutes. By default,
    /// the servers have no store.
    fn vault_call(
        &self,
        _node: &NodeId,
        _by: TaskIdentity,
        _request: StoreRequest,
    ) -> BoxFuture<'_, Result<StoreReply, UpstreamError>> {
        let reason = "the built-in Vault store is not supported".to_owned();
        Box::pin(std::future::ready(Err(UpstreamError { kind: ErrorKind::NotFound, reason })))
    }

    /// Makes a call about storage to the leader. By default, the servers support none.
    fn volume_call(
        &self,
        _node: &NodeId,
        _call: ServerCall,
    ) -> BoxFuture<'_, Result<Value, UpstreamError>> {
        let reason = "volume calls are not supported".to_owned();
        Box::pin(std::future::ready(Err(UpstreamError { kind: ErrorKind::NotFound, reason })))
    }

    /// Starts, reads or undoes the node's drain on shutdown. Returns whether the node is draining.
    fn drain_self(
        &self,
        _node: &NodeId,
        _step: SelfDrain,
    ) -> BoxFuture<'_, Result<bool, UpstreamError>> {
        let reason = "a node cannot drain itself".to_owned();
        Box::pin(std::future::ready(Err(UpstreamError { kind: ErrorKind::NotFound, reason })))
    }

    /// Queries the built-in Consul catalog or keys. Unless `after` is 0, blocks for up to several
    /// minutes until the result differs from the one that had this index. An unknown datacenter is
    /// `ErrorKind::NotFound`. By default, the servers have no such catalog.
    fn consul_read(
        &self,
        _node: &NodeId,
        _request: stead_model::consul::Request,
        _after: Index,
    ) -> BoxFuture<'_, Result<(Index, stead_model::consul::Response), UpstreamError>> {
        let reason = "the built-in Consul catalog is not supported".to_owned();
        Box::pin(std::future::ready(Err(UpstreamError { kind: ErrorKind::NotFound, reason })))
    }

    /// Like [`Self::consul_read`], but may omit the values of keys.
    fn consul_keys(
        &self,
        node: &NodeId,
        request: stead_model::consul::Request,
        after: Index,
    ) -> BoxFuture<'_, Result<(Index, stead_model::consul::Response), UpstreamError>> {
        self.consul_read(node, request, after)
    }

    /// Makes the RPC `method` of the built-in ingress to another agent. By default, there is none.
    fn ingress_call(
        &self,
        _node: &NodeId,
        _method: &str,
        _request: Value,
        _timeout: Duration,
    ) -> BoxFuture<'_, Result<Value, UpstreamError>> {
        let reason = "the ingress is not supported".to_owned();
        Box::pin(std::future::ready(Err(UpstreamError { kind: ErrorKind::NotFound, reason })))
    }

    /// Uploads allocation statuses. The servers read only the fields that the client owns.
    fn update(
        &self,
        node: &NodeId,
        allocs: Vec<Allocation>,
    ) -> BoxFuture<'_, Result<(), UpstreamError>>;
}

/// A step of `drain_on_shutdown`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SelfDrain {
    /// Starts a drain, unless the node is already draining.
    Start {
        /// Time limit. A negative value forces the drain, and 0 means no limit.
        deadline: stead_model::Nanos,
        /// Whether system jobs keep running.
        ignore_system_jobs: bool,
    },
    /// Changes nothing.
    Status,
    /// Makes the node eligible again, if its last drain was its own and it was eligible before.
    Undo,
}

/// Backoff between attempts to reach a server. It starts short, because a server in the same agent
/// is usually about to be ready.
const RETRY_BACKOFF: [Duration; 6] = [
    Duration::from_millis(5),
    Duration::from_millis(20),
    Duration::from_millis(100),
    Duration::from_millis(500),
    Duration::from_secs(2),
    Duration::from_secs(5),
];

/// Returns the delay after `failures` consecutive failures, which must be at least 1.
pub(crate) fn retry_after(failures: usize) -> Duration {
    RETRY_BACKOFF
        .get(failures.saturating_sub(1))
        .or(RETRY_BACKOFF.last())
        .copied()
        .unwrap_or_default()
}

/// Like [`retry_after`], but capped while `lease` has time left, because tasks may be stopped when
/// it expires.
pub(crate) fn heartbeat_retry_after(failures: usize, lease: Duration) -> Duration {
    const MAX_DELAY_WHILE_LEASED: Duration = Duration::from_millis(500);
    let pause = retry_after(failures);
    if lease.is_zero() { pause } else { pause.min(MAX_DELAY_WHILE_LEASED).min(lease) }
}

/// A blocking query for cluster data that tasks read.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum WatchQuery {
    /// The healthy instances of a service.
    Service(ServiceKey),
    /// All service names, each with the tags of its instances.
    Services {
        /// Namespace to list.
        namespace: String,
    },
    /// One variable.
    Variable {
        /// Task whose permissions apply.
        by: TaskIdentity,
        /// Namespace and path of the variable.
        key: VariableKey,
    },
    /// Metadata of the variables that a task is authorized to read.
    Variables {
        /// Task whose permissions apply.
        by: TaskIdentity,
        /// Namespace to list, or `*` for all.
        namespace: String,
        /// Path prefix.
        prefix: String,
    },
    /// A newly signed workload identity token.
    Identity {
        /// Task that the token identifies.
        by: TaskIdentity,
        /// Name of the `identity` block.
        name: String,
    },
}

/// The task on whose behalf a query is made. The result must not be shared with other tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TaskIdentity {
    /// Allocation ID.
    pub alloc: AllocId,
    /// Task name.
    pub task: String,
    /// Whether the job specification itself names the variable, as opposed to data that a template
    /// read.
    #[serde(default)]
    pub is_from_job: bool,
}

/// Result of the [`WatchQuery`] variant of the same name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum WatchResult {
    Service(Vec<ServiceRegistration>),
    Services(BTreeMap<String, BTreeSet<String>>),
    Variable(Option<Variable>),
    Variables(Vec<VariableMetadata>),
    Identity(String),
}

/// The allocations assigned to a node.
#[derive(Debug, Clone, Default)]
pub struct DesiredAllocs {
    /// State index of this result. Pass it as `after` in the next call.
    pub index: Index,
    /// Cluster ID. Empty until the cluster has had a job, or a snapshot is restored.
    pub cluster: String,
    /// All allocations of the node that the servers know.
    pub allocs: Vec<Arc<Allocation>>,
    /// Raft term of this result, or 0 if unknown.
    pub term: u64,
    /// Number of server state rollbacks that the node has detected. Set by the client.
    pub epoch: u64,
}

/// Failure of a server call.
#[derive(Debug, thiserror::Error)]
#[error("server: {reason}")]
pub struct UpstreamError {
    /// Error class.
    pub kind: ErrorKind,
    /// Human-readable message.
    pub reason: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heartbeat_backoff_is_capped_until_the_lease_expires() {
        let millis = |failures, lease| {
            heartbeat_retry_after(failures, Duration::from_secs(lease)).as_millis()
        };
        assert_eq!([millis(1, 3), millis(9, 3), millis(1, 0), millis(9, 0)], [5, 500, 5, 5000]);
    }
}

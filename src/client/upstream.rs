//! ◇ What the node needs of the servers. The agent implements it: an in-process call on one box, a connection
//! otherwise. The node never knows which.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
pub use stead_model::lease::Lease;
use stead_model::{
    AllocId, Allocation, Index, Node, NodeId, ServiceKey, ServiceRegistration, Variable,
    VariableKey, VariableMetadata,
};
use stead_sys::error::Kind;

/// The servers, as a node sees them. Every call may fail and is made again by the node.
pub trait Upstream: Debug + Send + Sync {
    /// Registers the node, or what changed of it. It is ready for allocations when this returns.
    fn register(&self, node: Arc<Node>) -> BoxFuture<'_, Result<Lease, UpstreamError>>;

    /// Says that the node is alive. [`Kind::NotFound`] when the servers do not know it: register again.
    fn heartbeat(&self, node: &NodeId) -> BoxFuture<'_, Result<Lease, UpstreamError>>;

    /// Every allocation of the node, each with its job, as soon as a server changed something of them after
    /// `after`. Waits until then, or for some minutes.
    fn desired(&self, node: &NodeId, after: Index)
    -> BoxFuture<'_, Result<Desired, UpstreamError>>;

    /// What the servers know of something that a task reads, with the index of that state: as soon as it is newer than
    /// `after`, or after some minutes.
    fn learn(
        &self,
        node: &NodeId,
        question: Question,
        after: Index,
    ) -> BoxFuture<'_, Result<(Index, Told), UpstreamError>>;

    /// Tells how allocations are. Of each only what a node may say is looked at.
    fn update(
        &self,
        node: &NodeId,
        allocs: Vec<Allocation>,
    ) -> BoxFuture<'_, Result<(), UpstreamError>>;
}

/// The waits between attempts to reach a server; short at first, because at the start of a box the server is about to
/// be there.
const RETRY: [Duration; 6] = [
    Duration::from_millis(5),
    Duration::from_millis(20),
    Duration::from_millis(100),
    Duration::from_millis(500),
    Duration::from_secs(2),
    Duration::from_secs(5),
];

/// How long to wait when that many attempts, one or more, failed in a row.
pub(crate) fn retry_after(failures: usize) -> Duration {
    RETRY.get(failures.saturating_sub(1)).or(RETRY.last()).copied().unwrap_or_default()
}

/// The same for heartbeats, with so much left of the lease. No long pause while it can still be kept: tasks may end with it.
pub(crate) fn beat_again_after(failures: usize, lease: Duration) -> Duration {
    const WHILE_LEASED: Duration = Duration::from_millis(500);
    let pause = retry_after(failures);
    if lease.is_zero() { pause } else { pause.min(WHILE_LEASED).min(lease) }
}

/// Something of the cluster that tasks read.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Question {
    /// The instances of a service that are well.
    Service(ServiceKey),
    /// The names of all services, each with the tags of its instances.
    Services {
        /// Of this namespace.
        namespace: String,
    },
    /// A variable that a task may read.
    Variable {
        /// The task.
        by: Asker,
        /// The variable.
        key: VariableKey,
    },
    /// Variables that a task may read, without their items.
    Variables {
        /// The task.
        by: Asker,
        /// Of this namespace; `*` is all.
        namespace: String,
        /// What their paths start with.
        prefix: String,
    },
    /// A new token that says who a task is.
    Identity {
        /// The task.
        by: Asker,
        /// The identity's name.
        name: String,
    },
}

/// A task of this node: what it is told is between the servers and itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Asker {
    /// Its allocation.
    pub alloc: AllocId,
    /// Its name.
    pub task: String,
    /// Whether its job says that it reads this, and nobody else.
    #[serde(default)]
    pub is_from_job: bool,
}

/// The answer to a [`Question`] of the same name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Told {
    Service(Vec<ServiceRegistration>),
    Services(BTreeMap<String, BTreeSet<String>>),
    Variable(Option<Variable>),
    Variables(Vec<VariableMetadata>),
    Identity(String),
}

/// What the servers want of a node.
#[derive(Debug, Clone, Default)]
pub struct Desired {
    /// The index of the state in which that was so. Give it to the next call.
    pub index: Index,
    /// Which cluster the servers are; empty before it has an identity.
    pub cluster: String,
    /// All allocations the servers know of the node.
    pub allocs: Vec<Arc<Allocation>>,
    /// The term of raft in which that was so; 0 when it is not known.
    pub term: u64,
    /// Counts how often the servers went back to an older state; the node counts it.
    pub epoch: u64,
}

/// Why the servers did not do it.
#[derive(Debug, thiserror::Error)]
#[error("server: {reason}")]
pub struct UpstreamError {
    /// What it means.
    pub kind: Kind,
    /// For people.
    pub reason: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heartbeats_pause_for_long_only_once_the_lease_is_lost() {
        let millis =
            |failures, lease| beat_again_after(failures, Duration::from_secs(lease)).as_millis();
        assert_eq!([millis(1, 3), millis(9, 3), millis(1, 0), millis(9, 0)], [5, 500, 5, 5000]);
    }
}

//! The heartbeat lease that servers grant to a node.

use std::time::Duration;

use crate::Index;

/// Period for which the servers consider a node alive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lease {
    /// The next heartbeat is due within this time.
    pub ttl: Duration,
    /// Whether the cluster has other nodes, whose tasks may connect to this node's tasks.
    pub has_neighbours: bool,
    /// Raft term of the leader that granted the lease.
    pub term: u64,
    /// State index at the start of that term.
    pub since: Index,
}

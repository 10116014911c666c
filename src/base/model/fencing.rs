//! The node attributes that decide on a failover. A new agent registers without them.
//!
//! Pure: no I/O, clock or randomness.

use std::time::Duration;

use crate::{AllocId, Node};

/// Time from the sending of a granted request for a lease until the tasks are killed.
pub const LEASE: Duration = Duration::from_secs(20);
/// The agent is stopping, or was stopped cleanly.
pub const LEAVING: &str = "unique.stead.fencing.leaving";
/// The node's leases do not expire, because its own server is the only voter.
pub const UNLIMITED: &str = "unique.stead.fencing.unlimited";
/// Describes the directories that the node cannot write.
pub const DISK_FAULT: &str = "unique.stead.disk_fault";
/// The IDs of the allocations that write those directories, separated by commas, or [`ALL`].
pub const DISK_FAULT_ALLOCS: &str = "unique.stead.disk_fault_allocs";
/// The agent's own directory has failed.
pub const ALL: &str = "*";

/// Returns whether the agent cannot write its own directory.
pub fn is_broken(node: &Node) -> bool {
    node.attributes.get(DISK_FAULT_ALLOCS).is_some_and(|it| it == ALL)
}

/// Returns whether an allocation depends on a failed disk.
pub fn has_lost_disk(node: &Node, alloc: &AllocId) -> bool {
    let listed = node.attributes.get(DISK_FAULT_ALLOCS);
    listed.is_some_and(|all| all.split(',').any(|it| it == ALL || it == alloc.as_str()))
}

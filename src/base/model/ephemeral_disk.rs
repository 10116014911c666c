//! Finds the allocation whose ephemeral disk a successor inherits, and defines the calls that copy
//! the disk between nodes.
//!
//! The disk is `alloc/data` and each task's `local/`. A successor that ends before it has received
//! the disk leaves it with an earlier allocation, so the search follows the chain of predecessors.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

use super::allocation::Allocation;
use super::group::TaskGroup;
use super::id::{AllocId, NodeId};

/// Maximum number of predecessors that are searched for the disk.
pub const MAX_PREDECESSORS: usize = 64;

/// Whether a replacement inherits the group's disk. As in Nomad, `migrate` implies `sticky`.
pub fn is_sticky(group: &TaskGroup) -> bool {
    group.ephemeral_disk.sticky || group.ephemeral_disk.migrate
}

/// Whether a task of `alloc` has run, and the allocation has therefore received its disk.
pub fn has_started(alloc: &Allocation) -> bool {
    alloc.task_states.values().any(|task| !task.started_at.is_never())
}

/// Returns the predecessors that may hold the disk of `alloc`, newest first. The list ends with the
/// first one that has run, because any older copy is stale.
pub fn predecessors<'a>(
    alloc: &Allocation,
    lookup: impl Fn(&AllocId) -> Option<&'a Allocation>,
) -> Vec<&'a Allocation> {
    let first = lookup(&alloc.previous_allocation).filter(|_| alloc.group().is_some_and(is_sticky));
    let earlier =
        |one: &&Allocation| lookup(&one.previous_allocation).filter(|_| !has_started(one));
    std::iter::successors(first, earlier).take(MAX_PREDECESSORS).collect()
}

/// A predecessor that may hold the disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    /// The predecessor.
    pub alloc: AllocId,
    /// Its node.
    pub node: NodeId,
    /// Name of its node.
    pub node_name: String,
    /// Whether that node is up and can send a disk.
    pub is_reachable: bool,
}

/// A [`Source`] as the servers send it.
#[doc(hidden)]
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DatedSource {
    /// The part that 0.3.0 knows.
    #[serde(flatten)]
    pub source: Source,
    /// Nanoseconds since the instance left that node, unless a move has brought its data along.
    #[serde(default)]
    pub left_nanos: Option<i64>,
}

/// A call from the successor's node to the leader.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum ServerCall {
    /// Returns the [`Source`]s of an allocation.
    Sources(AllocId),
    /// Runs a call on the node of one of those sources, and returns its response.
    Forward {
        /// The successor.
        alloc: AllocId,
        /// The call.
        call: NodeCall,
    },
}

/// A call to the node of a predecessor.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct NodeCall {
    /// The predecessor.
    pub source: AllocId,
    /// The operation on its disk.
    pub operation: Operation,
}

/// An operation on the disk of a predecessor.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Operation {
    /// Returns the [`DiskState`].
    Probe,
    /// Returns one chunk of the disk's tar archive, in base64. An empty chunk ends the archive.
    Read {
        /// Random ID of this transfer.
        transfer: String,
        /// Position of the chunk, from 0. The latest chunk can be read again.
        chunk: u64,
    },
    /// Deletes the disk, which the successor has stored.
    Release,
}

/// Whether an allocation has a disk to hand over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DiskState {
    /// It never received one, or no longer has it.
    Missing,
    /// Its tasks have not stopped yet.
    InUse,
    /// The disk can be taken.
    Ready,
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use crate::{TaskState, Timestamp};

    /// Returns allocations `0`, `1`, …, each the successor of the one before.
    fn chain(has_run: &[bool], sticky: bool) -> Vec<Allocation> {
        let job = json!({"TaskGroups": [{"EphemeralDisk": {"Sticky": sticky}}]});
        let job = Arc::new(serde_json::from_value(job).unwrap_or_default());
        let alloc = |(at, has_run): (i64, &bool)| {
            let started = TaskState { started_at: Timestamp(1), ..TaskState::default() };
            Allocation {
                id: at.to_string().into(),
                previous_allocation: (at - 1).to_string().into(),
                job: Some(Arc::clone(&job)),
                task_states: has_run.then(|| ("main".to_owned(), started)).into_iter().collect(),
                ..Allocation::default()
            }
        };
        (0..).zip(has_run).map(alloc).collect()
    }

    fn of_last(all: &[Allocation]) -> Vec<&str> {
        let found = predecessors(&all[all.len() - 1], |id| all.iter().find(|one| one.id == *id));
        found.iter().map(|one| one.id.as_str()).collect()
    }

    #[test]
    fn search_ends_at_the_newest_predecessor_that_has_run() {
        assert_eq!(of_last(&chain(&[true, true, false, false, false], true)), ["3", "2", "1"]);
        assert_eq!(of_last(&chain(&[false; 100], true)).len(), MAX_PREDECESSORS);
        assert!(of_last(&chain(&[true, false], false)).is_empty());
    }
}

//! The capacity of a node, and the part of it that allocations have reserved.
//!
//! Pure: no I/O, clock or randomness.

use stead_model::node::{NodeReservedResources, NodeResources};

use super::Allocation;
use crate::status::ClientStatus;

/// An amount of each schedulable resource.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Capacity {
    pub cpu_mhz: i64,
    pub memory_mib: i64,
    pub disk_mib: i64,
}

impl Capacity {
    /// Returns a node's resources minus those reserved for the host.
    pub fn of_node(total: &NodeResources, reserved: &NodeReservedResources) -> Self {
        Self {
            cpu_mhz: total.cpu.cpu_shares - reserved.cpu.cpu_shares,
            memory_mib: total.memory.memory_mb - reserved.memory.memory_mb,
            disk_mib: total.disk.disk_mb - reserved.disk.disk_mb,
        }
    }

    /// Returns the resources that the pending and running allocations hold, and their number.
    pub fn reserved_by<'a>(allocs: impl IntoIterator<Item = &'a Allocation>) -> (Self, usize) {
        let (mut used, mut count) = (Self::default(), 0);
        for alloc in allocs {
            if !matches!(alloc.client_status(), ClientStatus::Pending | ClientStatus::Running) {
                continue;
            }
            count += 1;
            used.disk_mib += alloc.allocated_resources.shared.disk_mb;
            for task in alloc.allocated_resources.tasks.values() {
                used.cpu_mhz += task.cpu.cpu_shares;
                used.memory_mib += task.memory.memory_mb;
            }
        }
        (used, count)
    }
}

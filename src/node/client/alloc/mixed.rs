//! Divides the network of a group that has containers on the bridge and tasks in the host's network.
//!
//! The network subsystem sees two allocations. The real one has the namespace and the published
//! ports. A second one, in host mode, has the ports that the other tasks bind, so that they are
//! filtered and checked for conflicts. It is not journaled, because it follows from the allocation.
//!
//! Pure: no I/O, clock or randomness.

use stead_model::allocation::TaskPhase;
use stead_model::exposure::PortPolicy;
use stead_model::task_network::{Bridging, separates_tasks};
use stead_model::{Allocation, NetworkResource, Node, TaskGroup};
use stead_network::NetworkPlan;
use stead_network::access::AllocAccess;
use stead_network::types::{Attachment, BindScope, PlannedPort, Protocols};

use crate::exposure;
use crate::journal::{AllocRow, Recovered, TaskRow};

/// Whether the allocation's group has both kinds of task.
pub(super) fn is_mixed(alloc: &Allocation) -> bool {
    alloc.group().is_some_and(|group| group.bridging() == Bridging::Mixed)
}

/// Whether the allocation is mixed and has, or will get, a namespace for its containers. An
/// allocation keeps the network that it started with.
pub(super) fn is_separated(row: &AllocRow, node: &Node) -> bool {
    is_mixed(&row.alloc)
        && match &row.network {
            Some(plan) => stead_sys::json::from_value::<NetworkPlan>(plan.clone())
                .is_ok_and(|it| matches!(it.attachment, Attachment::Bridge { .. })),
            None => separates_tasks(&PortPolicy::from_attributes(&node.attributes)),
        }
}

/// Records the host's network for the mixed allocations that started in it. Without ports, they
/// have no journaled plan, and would look like new ones.
pub(crate) fn keep_shared_networks(recovered: &mut Recovered) {
    let has_started =
        |task: &TaskRow| task.handle.is_some() || task.state.state != TaskPhase::Pending;
    for (row, tasks) in recovered.allocs.values_mut() {
        if row.network.is_none() && is_mixed(&row.alloc) && tasks.values().any(has_started) {
            row.network =
                serde_json::to_value(host_plan(row.alloc.id.to_string(), Vec::new())).ok();
        }
    }
}

fn host_plan(alloc_id: String, ports: Vec<PlannedPort>) -> NetworkPlan {
    let attachment = Attachment::Host;
    NetworkPlan { alloc_id, attachment, hostname: String::new(), dns: None, ports }
}

/// Returns the allocation in bridge mode, with only its published ports.
pub(super) fn bridged_part(alloc: &Allocation) -> Allocation {
    let on_host = alloc.group().map(TaskGroup::host_port_labels).unwrap_or_default();
    let mut part = alloc.clone();
    let shared = &mut part.allocated_resources.shared;
    shared.ports.retain(|port| !on_host.contains(port.label.as_str()));
    if shared.networks.is_empty() {
        let requested = alloc.group().and_then(|group| group.networks.first());
        shared.networks.push(requested.map_or_else(NetworkResource::default, Clone::clone));
    }
    for network in &mut shared.networks {
        "bridge".clone_into(&mut network.mode);
    }
    part
}

/// Returns the second allocation, or `None` if the host-network tasks have no ports.
pub(crate) fn host_part(alloc: &Allocation) -> Option<Allocation> {
    let on_host = Some(alloc.group()?.host_port_labels()).filter(|labels| !labels.is_empty())?;
    let mut part =
        Allocation { id: host_part_id(alloc.id.as_str()).as_str().into(), ..alloc.clone() };
    part.allocated_resources.shared.ports.retain(|port| on_host.contains(port.label.as_str()));
    Some(part)
}

/// Returns the ID of the [`host_part`] of an allocation.
pub(crate) fn host_part_id(id: &str) -> String {
    // A prefix, because link names are derived from the start of the ID.
    format!("host-{id}")
}

/// Adds the plans and audiences of the second allocations of `rows`, for recovery.
pub(crate) fn add_host_parts(
    rows: &[&AllocRow],
    node: &Node,
    plans: &mut Vec<NetworkPlan>,
    audiences: &mut Vec<AllocAccess>,
) {
    let separated = rows.iter().filter(|row| row.network.is_some() && is_separated(row, node));
    for part in separated.filter_map(|row| host_part(&row.alloc)) {
        let exclusive = part.allocated_resources.shared.ports.iter();
        let ports = exclusive.filter(|port| !port.ignore_collision).map(|port| PlannedPort {
            label: port.label.clone(),
            scope: port.host_ip.parse().map_or(BindScope::Every, |ip| BindScope::At(vec![ip])),
            host_port: port.value,
            to: port.value,
            protocols: Protocols::Both,
        });
        plans.push(host_plan(part.id.to_string(), ports.collect()));
        audiences.push(exposure::access(&part, node));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;

    fn row() -> AllocRow {
        let group = json!({
            "Networks": [{"DynamicPorts": [{"Label": "web", "To": 80}, {"Label": "host"}]}],
            "Tasks": [{"Name": "a", "Driver": "docker"}, {"Name": "b", "Driver": "exec"}],
        });
        let alloc = json!({
            "ID": "a1",
            "Job": {"TaskGroups": [group]},
            "AllocatedResources": {"Shared": {"Ports": [{"Label": "web"}, {"Label": "host"}]}},
        });
        AllocRow { alloc: Arc::new(serde_json::from_value(alloc).unwrap()), ..AllocRow::default() }
    }

    #[test]
    fn each_port_is_in_one_part() {
        let labels = |part: Allocation| -> Vec<String> {
            part.allocated_resources.shared.ports.into_iter().map(|port| port.label).collect()
        };
        assert_eq!(labels(bridged_part(&row().alloc)), ["web"]);
        assert_eq!(labels(host_part(&row().alloc).unwrap()), ["host"]);
    }

    #[test]
    fn an_allocation_that_started_in_the_hosts_network_stays_there() {
        let mut node = Node::default();
        assert!(!is_separated(&row(), &node));
        node.attributes.insert("stead.ports.filter".to_owned(), "all".to_owned());
        for phase in [TaskPhase::Pending, TaskPhase::Running] {
            let mut task = TaskRow::default();
            task.state.state = phase;
            let mut recovered = Recovered::default();
            recovered.allocs.insert("a1".into(), (row(), [("a".to_owned(), task)].into()));
            keep_shared_networks(&mut recovered);
            let (row, _) = &recovered.allocs["a1"];
            assert_eq!(is_separated(row, &node), phase == TaskPhase::Pending);
        }
    }
}

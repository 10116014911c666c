//! The network options of containers that cannot work, or that work differently than under Docker.
//! Pure: no I/O, clock or randomness.

use std::net::Ipv4Addr;
use std::sync::Arc;

use stead_client::bridge_subnet;
use stead_client::restrictions::Restrictions;
use stead_model::exposure::PortPolicy;
use stead_model::fixed_address::{self, FixedAddresses};
use stead_model::task_network::{self, Bridging, NetworkMode, TaskNetwork, separates_tasks};
use stead_model::{Node, TaskGroup};
use stead_network::ipam::Subnet4;

use super::Subject;

/// Checks the network of a group as a whole. `nodes` are those that it may use.
pub(super) fn check_group(group: &TaskGroup, nodes: &[&Arc<Node>], warnings: &mut Vec<String>) {
    let problems = shared_network(group, nodes).into_iter().chain(fixed_addresses(group, nodes));
    warnings.extend(problems.map(|problem| format!("group {:?}: {problem}", group.name)));
}

pub(super) fn check_task(subject: Subject<'_>, warnings: &mut Vec<String>) {
    let Subject { group, task, .. } = subject;
    let name = &task.name;
    if let Some(problem) = task_network::start_error(group, task) {
        warnings.push(format!("task {name:?} will not start: {problem}"));
    }
    let is_bridged =
        group.task_network(task) == TaskNetwork::Group && group.bridging() != Bridging::None;
    if let NetworkMode::Named(network) = group.mode_of(task) {
        warnings.push(format!(
            "task {name:?}: stead has no network {network:?}, so the task uses its group's, which \
             is not isolated from other jobs; hint: remove `network_mode`, or use a `cni/` mode \
             in the group's `network` for an address on the LAN"
        ));
    }
    let lacks_dns = |node: &Node| Restrictions::of(node).is_some_and(|it| it.dns_domain.is_none());
    let reason = if !is_bridged {
        "the task is not on the bridge; hint: use a `service`"
    } else if subject.on_all_nodes(lacks_dns) {
        "DNS is disabled on the nodes that it may use; hint: enable `client.dns`"
    } else {
        return;
    };
    if fixed_address::aliases(task).next().is_some() {
        warnings.push(format!("task {name:?}: `network_aliases` has no effect: {reason}"));
    }
}

fn shared_network(group: &TaskGroup, nodes: &[&Arc<Node>]) -> Option<String> {
    let shares =
        |node: &&&Arc<Node>| !separates_tasks(&PortPolicy::from_attributes(&node.attributes));
    let node = nodes.iter().find(shares).filter(|_| group.bridging() == Bridging::Mixed)?;
    Some(format!(
        "on node {:?}, its containers use the host network like its other tasks, so their ports \
         are not mapped; hint: set `safe_defaults = true` in the agent's configuration, or `mode = \
         \"bridge\"` in the group's `network`",
        node.name
    ))
}

fn fixed_addresses(group: &TaskGroup, nodes: &[&Arc<Node>]) -> Vec<String> {
    let (mut fixed, mut problems) = (FixedAddresses::default(), Vec::new());
    for (option, text) in fixed_address::written(group).filter(|(_, text)| !text.contains("${")) {
        // The driver reports an invalid value.
        let is_valid = FixedAddresses::default().add(option, text).is_ok();
        if let Some(reason) = fixed.add(option, text).err().filter(|_| is_valid) {
            problems.push(format!("it will not start: `{option}`: {reason}"));
        }
    }
    if group.bridging() == Bridging::None {
        return problems;
    }
    if !fixed.is_empty() && group.count > 1 {
        problems.push(
            "only one of its allocations can have the fixed address on a node; hint: set `count = \
             1`, or use `${NOMAD_ALLOC_INDEX}` in the address"
                .to_owned(),
        );
    }
    problems.extend(fixed.v4.and_then(|address| foreign_subnet(address, nodes)));
    problems
}

/// Reports the nodes whose bridge cannot have `address`.
fn foreign_subnet(address: Ipv4Addr, nodes: &[&Arc<Node>]) -> Option<String> {
    let subnet = |node: &Node| node.attributes.get(bridge_subnet::ACTIVE)?.parse::<Subnet4>().ok();
    let (own, foreign): (Vec<_>, Vec<_>) = nodes
        .iter()
        .filter_map(|node| Some((&node.name, subnet(node)?)))
        .partition(|(_, subnet)| subnet.overlaps(address, 32));
    let (node, subnet) = foreign.first()?;
    let hint = match own.first() {
        Some((name, _)) => format!("add a constraint for node {name:?}"),
        None => "choose an address in that subnet, or use a `cni/` mode in the group's `network` \
                 for an address on the LAN"
            .to_owned(),
    };
    Some(format!(
        "it will not start on node {node:?}: {address} is not in the subnet of its bridge, \
         {subnet}; hint: {hint}"
    ))
}

//! Explains why a group cannot work in its CNI network. Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::sync::Arc;

use stead_model::cni::{self, INVALID_FILES_ATTRIBUTE, NetworkInfo};
use stead_model::{Node, Service, TaskGroup};

/// Returns whether allocations can join network `name` on `node`.
pub(super) fn is_available(node: &Node, name: &str) -> bool {
    NetworkInfo::from_attributes(&node.attributes, name).is_some_and(|info| info.error.is_none())
}

/// Explains why network `name` is available on none of `nodes`.
pub(super) fn unavailable(nodes: &[&Arc<Node>], name: &str) -> String {
    let broken = nodes.iter().find_map(|node| {
        Some((&node.name, NetworkInfo::from_attributes(&node.attributes, name)?.error?))
    });
    if let Some((node, error)) = broken {
        return format!("CNI network {name:?} is unavailable on node {node:?}: {error}");
    }
    let invalid = nodes.iter().find_map(|node| {
        let errors = node.attributes.get(INVALID_FILES_ATTRIBUTE)?;
        Some(format!(", or correct the invalid files of node {:?}: {errors}", node.name))
    });
    let prefix = format!("{}link.", cni::ATTRIBUTE_PREFIX);
    let attributes = nodes.iter().flat_map(|node| node.attributes.keys());
    let known: BTreeSet<_> = attributes.filter_map(|key| key.strip_prefix(&prefix)).collect();
    let known = if known.is_empty() { String::new() } else { format!("use one of {known:?}, or ") };
    format!(
        "CNI network {name:?} is on no node that it may use; hint: {known}add a file with this `name` to \
         the node's `cni_config_dir`, by default /opt/cni/config{}",
        invalid.unwrap_or_default()
    )
}

/// Returns the warnings about a group's addresses and services. `nodes` are those that it may use.
pub(super) fn warnings(group: &TaskGroup, nodes: &[&Arc<Node>]) -> Vec<String> {
    let Some(name) = cni::network_name(group.network_mode()) else { return Vec::new() };
    let mut found = Vec::new();
    let mut literal = cni::requested_addresses(group).into_iter().filter(|one| !one.contains("${"));
    if let Some(address) = literal.next() {
        if group.count > 1 {
            found.push(format!(
                "all {} allocations request address {address}; hint: set `count = 1`, or use \
                 `${{NOMAD_ALLOC_INDEX}}` in the address",
                group.count
            ));
        }
        if group.update.as_ref().is_some_and(|update| update.canary > 0) {
            found.push(format!(
                "a canary cannot share address {address} with the running allocation; hint: set \
                 `canary = 0`"
            ));
        }
    }
    let is_unmapped =
        |node: &&Arc<Node>| NetworkInfo::of(group, node).is_some_and(|it| !it.maps_ports);
    if !nodes.is_empty() && !cni::has_host_task(group) && nodes.iter().all(is_unmapped) {
        found.extend(group.all_services().filter_map(|service| {
            Some(format!(
                "{} {:?} uses a host port, but CNI network {name:?} maps no ports; hint: set \
                 `address_mode = \"alloc\"` in the service and in each of its checks",
                user_of_host_port(service)?,
                service.name
            ))
        }));
    }
    found.into_iter().map(|warning| format!("group {:?}: {warning}", group.name)).collect()
}

fn user_of_host_port(service: &Service) -> Option<&'static str> {
    let is_host = |mode: &str| matches!(mode, "" | "auto" | "host") && service.address.is_empty();
    if !service.port_label.is_empty() && is_host(&service.address_mode) {
        return Some("service");
    }
    let mut probes = service.checks.iter().filter(|check| check.kind != "script");
    probes.any(|check| is_host(&check.address_mode)).then_some("a check of service")
}

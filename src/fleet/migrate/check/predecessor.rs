//! Finds the node of Nomad that stead's node replaces, and describes its settings.
//!
//! Pure: no I/O, clock or randomness.

use stead_model::Node;
use stead_scheduler::constraint::resolve;
use stead_sys::escape::Comment;
use stead_traefik::{hcl_block as block, hcl_string};

use super::setting::{DATACENTER, NODE_POOL, Setting, setting_of};

/// Returns the node of `source` on the host of stead's only node, or else the only one.
pub(super) fn find<'a>(own: &[Node], source: &'a [Node]) -> Option<&'a Node> {
    let host = |node: &Node| node.attributes.get("unique.hostname").cloned();
    let is_local = |node: &&Node| own.iter().any(|own| host(own) == host(node));
    // A reinstalled client leaves a node that is down.
    let local =
        source.iter().filter(is_local).max_by_key(|it| it.status == stead_model::NodeStatus::Ready);
    local.or_else(|| source.first().filter(|_| source.len() == 1)).filter(|_| own.len() <= 1)
}

/// Returns the names and metadata that the node's configuration sets, as in a constraint.
pub(super) fn targets(node: &Node) -> Vec<String> {
    let fixed = ["${node.unique.name}", DATACENTER, "${node.class}", NODE_POOL].map(str::to_owned);
    // Nomad adds these for Envoy.
    let keys = node.meta.keys().filter(|key| !key.starts_with("connect."));
    let all = fixed.into_iter().chain(keys.map(|key| format!("${{meta.{key}}}")));
    all.filter(|target| resolve(target, node).is_some_and(|value| !value.is_empty())).collect()
}

/// Returns the node's `reserved` block, and comments for its blocks that no job uses.
pub(super) fn client_lines(node: &Node, is_used: impl Fn(&Setting) -> bool) -> Vec<String> {
    let reserved = &node.reserved_resources;
    let amounts = [
        ("cpu", reserved.cpu.cpu_shares),
        ("memory", reserved.memory.memory_mb),
        ("disk", reserved.disk.disk_mb),
    ];
    let amounts = amounts.into_iter().filter(|(_, amount)| *amount > 0);
    let mut fields: Vec<String> =
        amounts.map(|(key, amount)| format!("{key} = {amount}")).collect();
    let ports = &reserved.networks.reserved_host_ports;
    fields.extend((!ports.is_empty()).then(|| format!("reserved_ports = {}", hcl_string(ports))));
    let volumes = node.host_volumes.keys().cloned().map(Setting::HostVolume);
    let networks = node.host_networks.keys().cloned().map(Setting::HostNetwork);
    let unused = volumes.chain(networks).filter(|setting| !is_used(setting));
    let comments =
        unused.map(|it| Comment(&format!("No job uses {it}, so it is left out.")).to_string());
    block("reserved", &fields).into_iter().chain(comments).collect()
}

/// Returns comments with the names and metadata of a node on another host.
pub(super) fn describe(node: &Node) -> Vec<String> {
    let line = |target: String| {
        let (name, value) = (setting_of(&target)?, resolve(&target, node)?);
        Some(Comment(&format!("  {name} = {}", hcl_string(value))).to_string())
    };
    let header = Comment(&format!("For the host of Nomad's node {:?}:", node.name)).to_string();
    [header].into_iter().chain(targets(node).into_iter().filter_map(line)).collect()
}

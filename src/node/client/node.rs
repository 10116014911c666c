//! Builds the `Node` that is registered with the servers, from the fingerprint, the drivers and the
//! configuration. The servers compute its class. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde_json::json;
use stead_model::exposure::{Filtering, NodeExposure, is_private, is_public};
use stead_model::node::{
    DriverInfo, HostNetworkInfo, HostVolumeInfo, NodeAddress, NodeCpu, NodeDisk, NodeEvent,
    NodeMemory, NodeNetwork, NodeProcessors, NodeReservedCpu, NodeReservedNetworks,
    NodeReservedResources, NodeResources,
};
use stead_model::{NetworkResource, Node, NodeStatus, Timestamp};
use stead_sys::sort::CollectMap as _;

use super::config::ClientConfig;
use super::fingerprint::{Fingerprint, Interface};
use super::identity::Identity;

pub(crate) fn node(
    config: &ClientConfig,
    identity: &Identity,
    found: &Fingerprint,
    drivers: &BTreeMap<String, stead_driver::Fingerprint>,
    now: Timestamp,
) -> Node {
    let mut attributes = found.attributes.clone();
    for fingerprint in drivers.values() {
        attributes.extend(fingerprint.attributes.clone());
    }
    Node {
        id: identity.id.clone(),
        secret_id: identity.secret.clone(),
        datacenter: config.datacenter.clone(),
        name: config.name.clone(),
        http_addr: config.http_addr.clone(),
        cgroup_parent: config.cgroup_parent.clone(),
        attributes,
        node_resources: resources(config, found),
        reserved_resources: reserved(config),
        meta: config.meta.clone(),
        node_class: config.node_class.clone(),
        node_pool: config.node_pool.clone(),
        status: NodeStatus::Initializing,
        drivers: drivers.iter().map(|(name, found)| (name.clone(), info(found, now))).collect(),
        host_volumes: volumes(found),
        host_networks: networks(config),
        node_max_allocs: config.node_max_allocs,
        gc_volumes_on_node_gc: config.gc_volumes_on_node_gc,
        ..Node::default()
    }
}

/// Attribute that holds the node's primary address.
pub(crate) const ADDRESS_ATTRIBUTE: &str = "unique.network.ip-address";

/// Returns `node` with the addresses of `interfaces`, or `None` if no update is needed.
pub(crate) fn with_addresses(node: &Node, interfaces: &[Interface]) -> Option<Node> {
    let mut networks = node_networks(interfaces);
    let known = &node.node_resources.node_networks;
    let is_cni = |mode: &str| stead_model::cni::network_name(mode).is_some();
    networks.extend(known.iter().filter(|network| is_cni(&network.mode)).cloned());
    let has_default_route = |network: &NodeNetwork| {
        network.device != "lo" && network.addresses.iter().any(|one| one.alias == "default")
    };
    // A briefly missing default route must not move the node to loopback.
    let lost_default_route =
        known.iter().any(has_default_route) && !networks.iter().any(has_default_route);
    if *known == networks || lost_default_route || loses_private_address(node, interfaces) {
        return None;
    }
    let mut node = node.clone();
    node.node_resources.node_networks = networks;
    node.node_resources.networks.retain(|network| is_cni(&network.mode));
    node.node_resources.networks.splice(..0, legacy_networks(interfaces));
    let first = interfaces.first().and_then(|interface| interface.addresses.first());
    let address = first.map(|address| address.ip.to_string()).unwrap_or_default();
    node.attributes.insert(ADDRESS_ATTRIBUTE.to_owned(), address);
    Some(node)
}

/// Whether the node would move from a private to a public address. A VPN that restarts must not send
/// the traffic between tasks over the internet in the meantime.
fn loses_private_address(node: &Node, interfaces: &[Interface]) -> bool {
    let exposure = NodeExposure::of(node);
    let mut addresses = interfaces.iter().flat_map(|interface| &interface.addresses);
    let next = addresses.find(|address| address.network == "default");
    exposure.policy().filtering == Filtering::All
        && exposure.addresses("default").first().is_some_and(|ip| is_private(*ip))
        && next.is_some_and(|address| is_public(address.ip))
}

/// Returns `node` with `free_mb` of allocatable disk, or `None` if that is not significantly more
/// than before. The value never shrinks, because space used by allocations is already accounted
/// for. It grows when a disk that was full at start-up is cleaned up.
pub(crate) fn with_more_disk(node: &Node, free_mb: i64) -> Option<Node> {
    let known = node.node_resources.disk.disk_mb;
    if free_mb <= known + known / 4 + 16 {
        return None;
    }
    let mut node = node.clone();
    node.node_resources.disk.disk_mb = free_mb;
    Some(node)
}

/// Returns the exhausted host resource that an allocation's failure `reason` indicates, if any.
pub(crate) fn exhausted_resource(reason: &str) -> Option<&'static str> {
    // `io::Error`'s formatting of EAGAIN, ENOMEM, ENFILE, EMFILE and ENOSPC.
    const SHORTAGES: [(&str, &str); 5] = [
        ("(os error 11)", "processes"),
        ("(os error 12)", "memory"),
        ("(os error 23)", "open files"),
        ("(os error 24)", "open files"),
        ("(os error 28)", "disk space"),
    ];
    let found = SHORTAGES.iter().find(|(error, _)| reason.contains(error));
    found.map(|(_, resource)| *resource)
}

/// Returns `node` with an added node event.
pub(crate) fn with_event(node: &Node, message: &str, now: Timestamp) -> Node {
    let mut node = node.clone();
    node.push_event(NodeEvent { timestamp: now, ..NodeEvent::new("Client", message) });
    node
}

fn info(found: &stead_driver::Fingerprint, now: Timestamp) -> DriverInfo {
    DriverInfo {
        attributes: found.attributes.clone(),
        detected: found.detected,
        healthy: found.healthy,
        health_description: found.description.clone(),
        update_time: now,
    }
}

fn resources(config: &ClientConfig, found: &Fingerprint) -> NodeResources {
    let cores = u16::try_from(found.cpu.cores.len()).unwrap_or(u16::MAX);
    NodeResources {
        cpu: NodeCpu {
            cpu_shares: found.cpu.total_mhz,
            total_cpu_cores: cores,
            reservable_cpu_cores: found.cpu.cores.clone(),
        },
        processors: NodeProcessors { topology: Some(topology(found)) },
        memory: NodeMemory { memory_mb: found.memory_mb },
        disk: NodeDisk { disk_mb: found.disk_free_mb },
        devices: Vec::new(),
        node_networks: node_networks(&found.interfaces),
        networks: legacy_networks(&found.interfaces),
        min_dynamic_port: config.min_dynamic_port,
        max_dynamic_port: config.max_dynamic_port,
    }
}

fn topology(found: &Fingerprint) -> serde_json::Value {
    let cores: Vec<_> = found
        .cpu
        .cores
        .iter()
        .map(|id| {
            json!({
                "SocketID": 0, "NodeID": 0, "ID": id, "Grade": true, "Disable": false,
                "BaseSpeed": found.cpu.core_mhz(), "MaxSpeed": 0, "GuessSpeed": 0,
            })
        })
        .collect();
    json!({
        "Nodes": [0], "Distances": null, "Cores": cores,
        "OverrideTotalCompute": found.cpu.total_mhz, "OverrideWitholdCompute": 0,
    })
}

fn node_networks(interfaces: &[Interface]) -> Vec<NodeNetwork> {
    let bridge = NodeNetwork { mode: "bridge".to_owned(), ..NodeNetwork::default() };
    let host = interfaces.iter().map(|interface| NodeNetwork {
        mode: "host".to_owned(),
        device: interface.name.clone(),
        mac_address: interface.mac.clone(),
        speed: interface.speed,
        addresses: interface
            .addresses
            .iter()
            .map(|address| NodeAddress {
                family: if address.ip.is_ipv4() { "ipv4" } else { "ipv6" }.to_owned(),
                alias: address.network.clone(),
                address: address.ip.to_string(),
                reserved_ports: address.reserved_ports.clone(),
                gateway: String::new(),
            })
            .collect(),
    });
    std::iter::once(bridge).chain(host).collect()
}

fn legacy_networks(interfaces: &[Interface]) -> Vec<NetworkResource> {
    let bridge = NetworkResource { mode: "bridge".to_owned(), ..NetworkResource::default() };
    let default = interfaces.first();
    let host = default.into_iter().flat_map(|interface| {
        interface.addresses.iter().filter(|address| address.network == "default").map(|address| {
            let bits = if address.ip.is_ipv4() { 32 } else { 128 };
            NetworkResource {
                mode: "host".to_owned(),
                device: interface.name.clone(),
                cidr: format!("{}/{bits}", address.ip),
                ip: address.ip.to_string(),
                mbits: interface.speed,
                ..NetworkResource::default()
            }
        })
    });
    std::iter::once(bridge).chain(host).collect()
}

/// Returns the ports that the operator reserved, and those of the Consul-compatible listeners.
fn reserved_ports(config: &ClientConfig) -> String {
    let configured = Some(config.reserved.ports.clone()).filter(|ports| !ports.trim().is_empty());
    let own = [config.consul.builtin_api, config.consul.builtin_dns].into_iter().flatten();
    configured.into_iter().chain(own.map(|port| port.to_string())).collect::<Vec<_>>().join(",")
}

fn reserved(config: &ClientConfig) -> NodeReservedResources {
    NodeReservedResources {
        cpu: NodeReservedCpu {
            cpu_shares: config.reserved.cpu,
            reserved_cpu_cores: config.reserved.cores.clone(),
        },
        memory: NodeMemory { memory_mb: config.reserved.memory },
        disk: NodeDisk { disk_mb: config.reserved.disk },
        networks: NodeReservedNetworks { reserved_host_ports: reserved_ports(config) },
    }
}

fn volumes(found: &Fingerprint) -> BTreeMap<String, HostVolumeInfo> {
    let info = |(name, volume): (&String, &super::config::HostVolume)| {
        let info = HostVolumeInfo {
            name: name.clone(),
            path: volume.path.display().to_string(),
            read_only: volume.read_only,
            id: String::new(),
        };
        (name.clone(), info)
    };
    found.host_volumes.iter().map(info).collect_map()
}

fn networks(config: &ClientConfig) -> BTreeMap<String, HostNetworkInfo> {
    let info = |(name, network): (&String, &super::config::HostNetwork)| {
        let info = HostNetworkInfo {
            name: name.clone(),
            cidr: network.cidr.clone(),
            interface: network.interface.clone(),
            reserved_ports: network.reserved_ports.clone(),
        };
        (name.clone(), info)
    };
    config.host_networks.iter().map(info).collect_map()
}

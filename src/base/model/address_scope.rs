//! Decides whether the address of a service instance leads to that instance from another node. DNS,
//! templates, the Consul API and the ingress all use this rule.
//!
//! Pure: no I/O, clock or randomness.

use std::net::IpAddr;

use ipnet::IpNet;

use crate::cni::{self, NetworkInfo, Routing};
use crate::{Allocation, Node};

/// Node attribute with the subnet that the node's bridge has.
pub const BRIDGE_SUBNET: &str = "unique.stead.bridge.subnet";
/// Docker's gateway address, which every node may have.
const DOCKER_GATEWAY: [u8; 4] = [172, 17, 0, 1];

/// Returns the addresses in the network namespace of `alloc`, IPv4 first.
pub fn own_addresses(alloc: &Allocation) -> Vec<IpAddr> {
    let all = alloc.network_status.iter().flat_map(|it| [&it.address, &it.address_ipv6]);
    all.filter_map(|address| address.parse().ok()).collect()
}

/// Returns whether `from` may use `address`, which `alloc` has registered on the node `host`. A
/// host name is always usable.
pub fn is_usable(address: &str, alloc: &Allocation, host: &Node, from: &Node) -> bool {
    let Ok(ip) = address.parse().map(|ip: IpAddr| ip.to_canonical()) else { return true };
    if host.id == from.id {
        return true;
    }
    if ip.is_loopback() || ip.is_unspecified() {
        // Agents that advertise loopback addresses can only form a cluster on one host.
        return [host, from].iter().all(|node| advertised(node).is_some_and(|it| it.is_loopback()));
    }
    if advertised(host) == Some(ip) {
        return true;
    }
    let is_link_local = matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
    let bridge: Option<IpNet> = from.attributes.get(BRIDGE_SUBNET).and_then(|it| it.parse().ok());
    let mut local = bridge.into_iter().chain(Routing::all_subnets(from));
    if is_link_local || ip == IpAddr::from(DOCKER_GATEWAY) || local.any(|it| it.contains(&ip)) {
        return false;
    }
    !own_addresses(alloc).contains(&ip) || has_route(alloc, host, from)
}

fn advertised(node: &Node) -> Option<IpAddr> {
    node.attributes.get("unique.network.ip-address")?.parse().ok()
}

/// Returns whether the network of `alloc` can extend to `from`. A CNI network behind its host does
/// if the operator gave each node its own subnet, or if it has no address translation.
fn has_route(alloc: &Allocation, host: &Node, from: &Node) -> bool {
    let Some(group) = alloc.group() else { return true };
    let is_routed = |node: &Node| NetworkInfo::of(group, node).is_some_and(|it| it.is_routed);
    match cni::network_name(group.network_mode()).filter(|_| is_routed(host)) {
        None => true,
        Some(name) if is_routed(from) => !Routing::of(from, name).subnets.is_empty(),
        Some(name) => !Routing::of(host, name).masquerades,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn node(address: &str) -> Node {
        let attributes = json!({ "unique.network.ip-address": address });
        serde_json::from_value(json!({ "ID": address, "Attributes": attributes })).unwrap()
    }

    fn with_network(mut node: Node, name: &str, subnet: &str, masquerades: bool) -> Node {
        let routing = Routing { subnets: subnet.parse().into_iter().collect(), masquerades };
        let info = NetworkInfo { is_routed: true, ..NetworkInfo::default() };
        node.attributes.extend([info.to_attributes(name), routing.to_attributes(name)].concat());
        node
    }

    #[test]
    fn an_address_that_every_node_has_is_local() {
        let (alloc, host, mut from) = (Allocation::default(), node("10.0.0.1"), node("10.0.0.2"));
        from.attributes.insert(BRIDGE_SUBNET.to_owned(), "172.26.64.0/20".to_owned());
        let local = "127.0.0.1 ::1 ::ffff:127.0.0.1 0.0.0.0 fe80::1 172.17.0.1 172.26.64.3";
        for address in local.split(' ') {
            assert!(is_usable(address, &alloc, &host, &host), "{address}");
            assert!(!is_usable(address, &alloc, &host, &from), "{address}");
        }
        for address in ["10.0.0.1", "172.26.96.2", "192.168.1.5", "db.example"] {
            assert!(is_usable(address, &alloc, &host, &from), "{address}");
        }
        assert!(is_usable("127.0.0.1", &alloc, &node("127.0.0.1"), &node("127.0.0.2")));
    }

    #[test]
    fn a_cni_address_leaves_its_node_only_if_the_network_does() {
        let alloc: Allocation = serde_json::from_value(json!({
            "TaskGroup": "g", "NetworkStatus": { "Address": "10.89.0.2" },
            "Job": { "TaskGroups": [{ "Name": "g", "Networks": [{ "Mode": "cni/n" }] }] },
        }))
        .unwrap();
        // Whether the host masquerades, the other node's network and subnet, and the result.
        let cases = [
            (true, "n", "10.89.0.0/24", false),
            (false, "n", "unknown", false),
            (false, "other", "10.89.0.0/16", false),
            (true, "other", "10.90.0.0/24", false),
            (false, "other", "10.90.0.0/24", true),
            (true, "n", "10.89.1.0/24", true),
        ];
        for (masquerades, name, subnet, expected) in cases {
            let host = with_network(node("10.0.0.1"), "n", "10.89.0.0/24", masquerades);
            let from = with_network(node("10.0.0.2"), name, subnet, true);
            assert_eq!(is_usable("10.89.0.2", &alloc, &host, &from), expected, "{name} {subnet}");
        }
    }
}

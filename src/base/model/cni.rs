//! Facts about a node's CNI networks, which it publishes as attributes, and the addresses that a
//! group fixes in such a network.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;

use super::group::TaskGroup;
use super::node::Node;
use super::task_network::TaskNetwork;

/// Prefix of the network modes that name a CNI network.
pub const MODE_PREFIX: &str = "cni/";
/// Prefix of the attributes of [`NetworkInfo`].
pub const ATTRIBUTE_PREFIX: &str = "stead.cni.";
/// Attribute with the errors of the configuration files that define no network.
pub const INVALID_FILES_ATTRIBUTE: &str = "unique.stead.cni.invalid_files";
/// CNI argument with the requested IP addresses, separated by commas.
pub const IP_ARG: &str = "IP";
/// CNI argument with the requested MAC address.
pub const MAC_ARG: &str = "MAC";

/// Returns the CNI network that a network mode names.
pub fn network_name(mode: &str) -> Option<&str> {
    mode.strip_prefix(MODE_PREFIX)
}

/// Returns whether a task of `group` stays in the host's network, where it may bind the ports itself.
pub fn has_host_task(group: &TaskGroup) -> bool {
    group.tasks.iter().any(|task| group.task_network(task) == TaskNetwork::Host)
}

/// Properties of a CNI network on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NetworkInfo {
    /// Whether a plugin maps the group's ports to host ports.
    pub maps_ports: bool,
    /// Whether the host is the network's router. Otherwise its traffic bypasses the host's filter.
    pub is_routed: bool,
    /// Addresses that the configuration gives to every allocation.
    pub addresses: BTreeSet<String>,
    /// The reason why the network cannot be used, with its fix.
    pub error: Option<String>,
}

impl NetworkInfo {
    /// Encodes the properties of network `name` as node attributes.
    pub fn to_attributes(&self, name: &str) -> Vec<(String, String)> {
        let addresses: Vec<&str> = self.addresses.iter().map(String::as_str).collect();
        let fields = [
            ("link", if self.is_routed { "routed" } else { "direct" }.to_owned()),
            ("ports", if self.maps_ports { "mapped" } else { "unmapped" }.to_owned()),
            ("addresses", addresses.join(",")),
            ("error", self.error.clone().unwrap_or_default()),
        ];
        let set = fields.into_iter().filter(|(_, value)| !value.is_empty());
        set.map(|(field, value)| (attribute(field, name), value)).collect()
    }

    /// Decodes the properties of network `name`. Returns `None` if the node does not define it.
    pub fn from_attributes(attributes: &BTreeMap<String, String>, name: &str) -> Option<Self> {
        let get = |field: &str| attributes.get(&attribute(field, name));
        let addresses = get("addresses").into_iter().flat_map(|list| list.split(','));
        Some(Self {
            is_routed: get("link")? == "routed",
            maps_ports: get("ports")? == "mapped",
            addresses: addresses.map(str::to_owned).collect(),
            error: get("error").cloned(),
        })
    }

    /// Returns the properties of the CNI network of `group` on `node`.
    pub fn of(group: &TaskGroup, node: &Node) -> Option<Self> {
        Self::from_attributes(&node.attributes, network_name(group.network_mode())?)
    }
}

/// The addresses of a CNI network whose router is its host.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Routing {
    /// Empty if the configuration does not name them.
    pub subnets: Vec<IpNet>,
    /// Whether the host translates the addresses of outgoing traffic.
    pub masquerades: bool,
}

impl Routing {
    /// Encodes the properties of network `name` as node attributes.
    pub fn to_attributes(&self, name: &str) -> Vec<(String, String)> {
        let subnets: Vec<String> = self.subnets.iter().map(IpNet::to_string).collect();
        let subnets =
            (!subnets.is_empty()).then(|| (attribute("subnets", name), subnets.join(",")));
        let nat = self.masquerades.then(|| (attribute("masquerade", name), "true".to_owned()));
        subnets.into_iter().chain(nat).collect()
    }

    pub(crate) fn of(node: &Node, name: &str) -> Self {
        let get = |field: &str| node.attributes.get(&attribute(field, name));
        let subnets = get("subnets").into_iter().flat_map(|list| parse_subnets(list)).collect();
        Self { subnets, masquerades: get("masquerade").is_some() }
    }

    /// Returns the subnets of all such networks of `node`.
    pub(crate) fn all_subnets(node: &Node) -> impl Iterator<Item = IpNet> {
        let prefix = attribute("subnets", "");
        let lists = node.attributes.range(prefix.clone()..);
        let lists = lists.take_while(move |(name, _)| name.starts_with(&prefix));
        lists.flat_map(|(_, list)| parse_subnets(list))
    }
}

fn parse_subnets(list: &str) -> impl Iterator<Item = IpNet> {
    list.split(',').filter_map(|subnet| subnet.parse().ok())
}

fn attribute(field: &str, name: &str) -> String {
    format!("{ATTRIBUTE_PREFIX}{field}.{name}")
}

/// Returns an IP or MAC address without its prefix length, in one spelling.
pub fn canonical_address(text: &str) -> String {
    let address = text.split('/').next().unwrap_or_default().trim();
    match address.parse::<IpAddr>() {
        Ok(ip) => ip.to_string(),
        Err(_) if address.contains("${") => address.to_owned(),
        Err(_) => address.to_ascii_lowercase(),
    }
}

/// Returns the IP and MAC addresses that CNI arguments request.
pub fn addresses_in(args: &BTreeMap<String, String>) -> BTreeSet<String> {
    let values = [IP_ARG, MAC_ARG].into_iter().filter_map(|key| args.get(key));
    let addresses = values.flat_map(|value| value.split(',')).map(canonical_address);
    addresses.filter(|address| !address.is_empty()).collect()
}

/// Returns the addresses that `group` requests in its CNI network, before interpolation.
pub fn requested_addresses(group: &TaskGroup) -> BTreeSet<String> {
    let networks = group.networks.iter().filter(|network| network_name(&network.mode).is_some());
    let configs = networks.filter_map(|network| network.cni.as_ref());
    configs.flat_map(|cni| addresses_in(&cni.args)).collect()
}

/// Returns an address that allocations of both groups would have on `node`.
pub fn shared_address(one: &TaskGroup, other: &TaskGroup, node: &Node) -> Option<String> {
    let fixed = |group: &TaskGroup| {
        let mut addresses = requested_addresses(group);
        addresses.extend(NetworkInfo::of(group, node).into_iter().flat_map(|info| info.addresses));
        addresses
    };
    let others = fixed(other);
    fixed(one).into_iter().find(|address| others.contains(address))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn group(mode: &str, ip: &str) -> TaskGroup {
        let network = json!({ "Mode": mode, "CNI": { "Args": { "IP": ip } } });
        serde_json::from_value(json!({ "Networks": [network] })).unwrap()
    }

    #[test]
    fn properties_survive_the_attributes() {
        let addresses = BTreeSet::from(["10.0.0.9".to_owned(), "fd00::9".to_owned()]);
        let info = NetworkInfo { maps_ports: true, addresses, ..NetworkInfo::default() };
        let attributes = info.to_attributes("a.b").into_iter().collect();
        assert_eq!(NetworkInfo::from_attributes(&attributes, "a.b"), Some(info));
        assert_eq!(NetworkInfo::from_attributes(&attributes, "a"), None);
    }

    #[test]
    fn addresses_are_compared_without_prefix_and_spelling() {
        let mut node = Node::default();
        let old = group("cni/lan", "10.0.0.9/24,FD00:0::9/64");
        let shared = |new: &TaskGroup, node: &Node| shared_address(&old, new, node);
        assert_eq!(shared(&group("cni/lan", "fd00::9"), &node).as_deref(), Some("fd00::9"));
        assert_eq!(shared(&group("cni/lan", "10.0.0.8"), &node), None);
        assert_eq!(shared(&group("bridge", "10.0.0.9"), &node), None);
        let addresses = BTreeSet::from(["10.0.0.7".to_owned()]);
        let info = NetworkInfo { addresses, ..NetworkInfo::default() };
        node.attributes.extend(info.to_attributes("lan"));
        assert_eq!(shared(&group("cni/lan", ""), &node).as_deref(), Some("10.0.0.7"));
    }
}

//! Decides who may reach a port of a job.
//!
//! A node publishes its [`PortPolicy`] as attributes. The client enforces the resulting
//! [`Audience`] of each port, and the CLI derives the same value to display it.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use super::node::{Node, NodeNetwork, NodeStatus};

/// Host network of ports that name none.
pub const DEFAULT_NETWORK: &str = "default";
/// Predefined host network of the loopback addresses.
pub const LOOPBACK_NETWORK: &str = "loopback";
/// Predefined host network of the private and VPN interfaces.
pub const PRIVATE_NETWORK: &str = "private";
/// Predefined host network of the public addresses.
pub const PUBLIC_NETWORK: &str = "public";
/// Host networks that exist without configuration. A `host_network` block of the same name replaces
/// the predefined network.
pub const PREDEFINED_NETWORKS: [&str; 3] = [LOOPBACK_NETWORK, PRIVATE_NETWORK, PUBLIC_NETWORK];
/// Default of `client.public_ports`.
pub const DEFAULT_PUBLIC_PORTS: [u16; 2] = [80, 443];

/// Node attribute that describes how a host firewall affects tasks. Absent if it does not.
pub const FIREWALL_ATTRIBUTE: &str = "unique.stead.firewall";
const FILTER_ATTRIBUTE: &str = "stead.ports.filter";
const DEFAULT_ATTRIBUTE: &str = "stead.ports.default";
const PUBLIC_PORTS_ATTRIBUTE: &str = "stead.ports.public";

/// Returns whether `address` is in a range of RFC 1918, RFC 6598 (which Tailscale uses) or RFC 4193.
pub fn is_private(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => v4.is_private() || matches!(v4.octets(), [100, 64..=127, _, _]),
        IpAddr::V6(v6) => v6.is_unique_local(),
    }
}

/// Returns whether `address` is a unicast address that is not private, loopback or link-local.
pub fn is_public(address: IpAddr) -> bool {
    let is_special = match address {
        IpAddr::V4(v4) => v4.is_link_local() || v4.is_broadcast(),
        IpAddr::V6(v6) => v6.is_unicast_link_local(),
    };
    !(is_special
        || is_private(address)
        || address.is_loopback()
        || address.is_multicast()
        || address.is_unspecified())
}

/// Ports that a node filters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Filtering {
    /// All ports.
    All,
    /// Only ports in a predefined host network, because `safe_defaults` is off.
    #[default]
    Predefined,
    /// None, because the agent does not run as root.
    Unavailable,
}

/// Addresses of the ports that name no host network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum DefaultScope {
    /// All private addresses.
    #[default]
    Private,
    /// The advertised interface: `bind_wildcard_default_host_network = false`.
    Advertised,
    /// The interface named by `network_interface`.
    Interface,
    /// All addresses: `bind_wildcard_default_host_network = true`.
    Wildcard,
}

/// Clients that may reach one port. The host itself always may.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Audience {
    /// Any client of the port's interface, as in 0.1.0.
    Unfiltered,
    /// Any client, through a wildcard socket.
    Wildcard,
    /// Any client, on each address of the host.
    Everyone,
    /// Tasks on this node and clients on private interfaces. If the port is advertised at a public
    /// address, also the cluster's other nodes.
    Private,
    /// Clients of these addresses.
    Addresses(Vec<IpAddr>),
}

/// Widest group of clients that reaches a port, for display.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reach {
    /// Only the node itself.
    Host,
    /// The node and the cluster's other nodes.
    Cluster,
    /// The node and its private networks.
    Private,
    /// Any client of a node that has no public address, which includes those behind a port forward.
    AllNetworks,
    /// Any client on the internet.
    Internet,
}

impl fmt::Display for Reach {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Host => "this host only (loopback)",
            Self::Cluster => "this host and cluster nodes only",
            Self::Private => "this host and private networks",
            Self::AllNetworks => "all networks of the host",
            Self::Internet => "the internet (public)",
        })
    }
}

/// Port settings of a node. The default describes a node of 0.1.0.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PortPolicy {
    /// Ports that are filtered.
    pub filtering: Filtering,
    /// Addresses of the ports that name no host network.
    pub default_scope: DefaultScope,
    /// Static ports that are public although they name no host network.
    pub public_ports: Vec<u16>,
}

impl PortPolicy {
    /// Encodes the policy as node attributes.
    pub fn to_attributes(&self) -> Vec<(&'static str, String)> {
        let filtering = match self.filtering {
            Filtering::All => "all",
            Filtering::Predefined => "predefined",
            Filtering::Unavailable => "unavailable",
        };
        let scope = match self.default_scope {
            DefaultScope::Private => "private",
            DefaultScope::Advertised => "advertised",
            DefaultScope::Interface => "interface",
            DefaultScope::Wildcard => "wildcard",
        };
        let ports: Vec<String> = self.public_ports.iter().map(u16::to_string).collect();
        vec![
            (FILTER_ATTRIBUTE, filtering.to_owned()),
            (DEFAULT_ATTRIBUTE, scope.to_owned()),
            (PUBLIC_PORTS_ATTRIBUTE, ports.join(",")),
        ]
    }

    /// Decodes the policy from node attributes.
    pub fn from_attributes(attributes: &BTreeMap<String, String>) -> Self {
        let get = |name: &str| attributes.get(name).map_or("", String::as_str);
        let ports = get(PUBLIC_PORTS_ATTRIBUTE).split(',');
        Self {
            filtering: match get(FILTER_ATTRIBUTE) {
                "all" => Filtering::All,
                "unavailable" => Filtering::Unavailable,
                _ => Filtering::Predefined,
            },
            default_scope: match get(DEFAULT_ATTRIBUTE) {
                "advertised" => DefaultScope::Advertised,
                "interface" => DefaultScope::Interface,
                "wildcard" => DefaultScope::Wildcard,
                _ => DefaultScope::Private,
            },
            public_ports: ports.filter_map(|port| port.parse().ok()).collect(),
        }
    }
}

/// A node's port policy and addresses.
#[derive(Debug, Clone)]
pub struct NodeExposure<'a> {
    policy: PortPolicy,
    networks: &'a [NodeNetwork],
    /// Predefined host networks that no `host_network` block replaces.
    predefined: Vec<&'static str>,
}

impl<'a> NodeExposure<'a> {
    /// Reads the exposure settings of `node`.
    pub fn of(node: &'a Node) -> Self {
        let networks = &node.node_resources.node_networks;
        Self::new(&node.attributes, networks, |name| node.host_networks.contains_key(name))
    }

    /// Like [`Self::of`], from parts of a node. `is_configured` returns whether a `host_network`
    /// block has the given name.
    pub fn new(
        attributes: &BTreeMap<String, String>,
        networks: &'a [NodeNetwork],
        is_configured: impl Fn(&str) -> bool,
    ) -> Self {
        let predefined = PREDEFINED_NETWORKS.into_iter().filter(|name| !is_configured(name));
        let policy = PortPolicy::from_attributes(attributes);
        Self { policy, networks, predefined: predefined.collect() }
    }

    /// Returns the node's policy.
    pub fn policy(&self) -> &PortPolicy {
        &self.policy
    }

    /// Returns the addresses of a host network. An empty name means the default network.
    pub fn addresses(&self, network: &str) -> Vec<IpAddr> {
        let network = if network.is_empty() { DEFAULT_NETWORK } else { network };
        let all = self.networks.iter().flat_map(|one| &one.addresses);
        all.filter(|one| one.alias == network).filter_map(|one| one.address.parse().ok()).collect()
    }

    /// Returns, for each interface, the addresses that an [`Audience::Unfiltered`] port shares.
    pub fn interface_groups(&self) -> Vec<Vec<IpAddr>> {
        let group = |network: &NodeNetwork| -> Vec<IpAddr> {
            let named = network.addresses.iter().filter(|one| !self.is_predefined(&one.alias));
            named.filter_map(|one| one.address.parse().ok()).collect()
        };
        self.networks.iter().map(group).filter(|group| !group.is_empty()).collect()
    }

    /// Returns whether any address of the node is public.
    pub fn has_public_address(&self) -> bool {
        public_addresses(self.networks).next().is_some()
    }

    fn is_predefined(&self, network: &str) -> bool {
        self.predefined.contains(&network)
    }

    /// Returns the audience of a port in `network`. `static_port` is `None` for a dynamic port.
    pub fn audience(&self, network: &str, static_port: Option<u16>) -> Audience {
        let PortPolicy { filtering, default_scope, public_ports } = &self.policy;
        let addresses = self.addresses(network);
        let is_default = matches!(network, "" | DEFAULT_NETWORK);
        if *filtering == Filtering::Unavailable {
            return Audience::Unfiltered;
        }
        if is_default && *default_scope == DefaultScope::Wildcard {
            return Audience::Wildcard;
        }
        if *filtering == Filtering::Predefined && !self.is_predefined(network) {
            return Audience::Unfiltered;
        }
        if is_default && static_port.is_some_and(|port| public_ports.contains(&port)) {
            return Audience::Everyone;
        }
        let is_private = match default_scope {
            _ if !is_default => network == PRIVATE_NETWORK && self.is_predefined(network),
            DefaultScope::Private => true,
            // A public address is advertised only for lack of a private one.
            DefaultScope::Advertised => addresses.iter().copied().any(is_public),
            DefaultScope::Interface | DefaultScope::Wildcard => false,
        };
        if is_private { Audience::Private } else { Audience::Addresses(addresses) }
    }

    /// Returns who reaches a port in `network`. Without `is_bridged`, the task binds the port itself
    /// and is assumed to listen on all addresses.
    pub fn reach(&self, network: &str, static_port: Option<u16>, is_bridged: bool) -> Reach {
        let of_addresses = |addresses: &[IpAddr]| {
            if addresses.iter().copied().any(is_public) {
                Reach::Internet
            } else if addresses.iter().all(IpAddr::is_loopback) {
                Reach::Host
            } else {
                Reach::Private
            }
        };
        let advertised = self.addresses(network).first().copied();
        match self.audience(network, static_port) {
            Audience::Unfiltered if is_bridged => {
                let mut groups = self.interface_groups().into_iter();
                let group = groups.find(|group| advertised.is_some_and(|ip| group.contains(&ip)));
                of_addresses(&group.unwrap_or_else(|| advertised.into_iter().collect()))
            }
            Audience::Unfiltered | Audience::Wildcard | Audience::Everyone => {
                if self.has_public_address() { Reach::Internet } else { Reach::AllNetworks }
            }
            Audience::Private if advertised.is_some_and(is_public) => Reach::Cluster,
            Audience::Private => Reach::Private,
            Audience::Addresses(addresses) => of_addresses(&addresses),
        }
    }
}

fn public_addresses(networks: &[NodeNetwork]) -> impl Iterator<Item = IpAddr> {
    let all = networks.iter().flat_map(|network| &network.addresses);
    all.filter_map(|one| one.address.parse().ok()).filter(|address| is_public(*address))
}

/// Returns the sorted public addresses of `nodes`. Nodes that are down are left out, because a
/// provider may have given their addresses to another customer.
pub fn peer_addresses<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> Vec<IpAddr> {
    let alive = nodes.into_iter().filter(|node| node.status != NodeStatus::Down);
    let addresses: BTreeSet<IpAddr> =
        alive.flat_map(|node| public_addresses(&node.node_resources.node_networks)).collect();
    addresses.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::{HostNetworkInfo, NodeAddress};

    const WITH_PRIVATE: &[(&str, &str)] = &[
        ("default", "10.0.0.2"),
        ("private", "10.0.0.2"),
        ("public", "203.0.113.2"),
        ("loopback", "127.0.0.1"),
    ];
    const ONLY_PUBLIC: &[(&str, &str)] =
        &[("default", "203.0.113.2"), ("public", "203.0.113.2"), ("loopback", "127.0.0.1")];

    fn node(filtering: Filtering, default_scope: DefaultScope, list: &[(&str, &str)]) -> Node {
        let policy = PortPolicy { filtering, default_scope, public_ports: vec![80, 443] };
        let mut node = Node { status: NodeStatus::Ready, ..Node::default() };
        let attributes = policy.to_attributes().into_iter();
        node.attributes = attributes.map(|(name, value)| (name.to_owned(), value)).collect();
        assert_eq!(PortPolicy::from_attributes(&node.attributes), policy);
        for (alias, address) in list {
            let (alias, address) = ((*alias).to_owned(), (*address).to_owned());
            let addresses = vec![NodeAddress { alias, address, ..NodeAddress::default() }];
            let network = NodeNetwork { addresses, ..NodeNetwork::default() };
            node.node_resources.node_networks.push(network);
        }
        node
    }

    fn reach(node: &Node, network: &str, static_port: Option<u16>) -> Reach {
        NodeExposure::of(node).reach(network, static_port, true)
    }

    #[test]
    fn addresses_are_classified_by_range() {
        let class = |text: &str| {
            let address = text.parse().unwrap();
            (is_private(address), is_public(address))
        };
        for private in ["10.0.0.1", "172.31.0.1", "192.168.1.1", "100.127.0.1", "fd7a::1"] {
            assert_eq!(class(private), (true, false), "{private}");
        }
        for public in ["172.32.0.1", "100.128.0.1", "100.63.0.1", "203.0.113.1", "2001:db8::1"] {
            assert_eq!(class(public), (false, true), "{public}");
        }
        for neither in ["127.0.0.1", "::1", "169.254.0.1", "fe80::1", "0.0.0.0", "ff02::1"] {
            assert_eq!(class(neither), (false, false), "{neither}");
        }
    }

    #[test]
    fn only_listed_static_ports_and_the_public_network_are_public() {
        let node = node(Filtering::All, DefaultScope::Private, WITH_PRIVATE);
        assert_eq!(reach(&node, "", None), Reach::Private);
        assert_eq!(reach(&node, "default", Some(6379)), Reach::Private);
        assert_eq!(reach(&node, "default", Some(443)), Reach::Internet);
        assert_eq!(reach(&node, "private", Some(443)), Reach::Private);
        assert_eq!(reach(&node, "loopback", Some(80)), Reach::Host);
        assert_eq!(reach(&node, "public", None), Reach::Internet);
    }

    #[test]
    fn public_address_is_advertised_without_opening_the_port() {
        for scope in [DefaultScope::Private, DefaultScope::Advertised] {
            assert_eq!(reach(&node(Filtering::All, scope, ONLY_PUBLIC), "", None), Reach::Cluster);
        }
        for scope in [DefaultScope::Interface, DefaultScope::Wildcard] {
            assert_eq!(reach(&node(Filtering::All, scope, ONLY_PUBLIC), "", None), Reach::Internet);
        }
    }

    #[test]
    fn without_safe_defaults_only_predefined_networks_are_filtered() {
        let node = node(Filtering::Predefined, DefaultScope::Private, ONLY_PUBLIC);
        let exposure = NodeExposure::of(&node);
        assert_eq!(exposure.audience("", None), Audience::Unfiltered);
        assert_eq!(exposure.reach("", None, true), Reach::Internet);
        assert_eq!(exposure.reach("loopback", None, false), Reach::Host);
        assert_eq!(exposure.interface_groups().len(), 1);
    }

    #[test]
    fn configured_network_replaces_the_predefined_one() {
        let mut node = node(Filtering::All, DefaultScope::Private, WITH_PRIVATE);
        node.host_networks.insert("private".to_owned(), HostNetworkInfo::default());
        let expected = Audience::Addresses(vec![[10, 0, 0, 2].into()]);
        assert_eq!(NodeExposure::of(&node).audience("private", None), expected);
    }

    #[test]
    fn peers_are_the_public_addresses_of_nodes_that_are_not_down() {
        let alive = node(Filtering::All, DefaultScope::Private, WITH_PRIVATE);
        let mut down = node(Filtering::All, DefaultScope::Private, &[("public", "203.0.113.9")]);
        down.status = NodeStatus::Down;
        assert_eq!(peer_addresses([&alive, &down]), [IpAddr::from([203, 0, 113, 2])]);
    }
}

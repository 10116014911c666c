//! Selects the addresses of the default, predefined and configured host networks.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

use stead_model::exposure::{
    DEFAULT_NETWORK, LOOPBACK_NETWORK, PRIVATE_NETWORK, PUBLIC_NETWORK, is_private, is_public,
};
use stead_network::host_links::{HostLink, LinkKind};

use super::network::{self, Interface};
use crate::config::{ClientConfig, HostNetwork};

/// The settings that select a node's addresses.
#[derive(Debug, Clone)]
pub struct AddressSelection {
    /// `network_interface`: a name, a go-sockaddr template, or empty.
    interface: String,
    networks: BTreeMap<String, HostNetwork>,
    /// Whether a private interface is preferred to that of the default route.
    prefers_private: bool,
    cluster_addresses: Vec<IpAddr>,
    /// Name of the agent's own bridge.
    bridge: String,
}

impl AddressSelection {
    /// Copies the settings from `config`.
    pub fn of(config: &ClientConfig) -> Self {
        Self {
            interface: config.network_interface.clone(),
            networks: config.host_networks.clone(),
            prefers_private: config.safe_defaults && config.network_interface.is_empty(),
            cluster_addresses: config.ports.cluster_addresses.clone(),
            bridge: config.network.as_ref().map(|own| own.bridge.clone()).unwrap_or_default(),
        }
    }

    /// Returns the current interfaces with their host networks, the default interface first.
    pub fn interfaces(&self) -> Vec<Interface> {
        let links = stead_network::host_links().unwrap_or_default();
        let default_route = network::default_route();
        let sources: Vec<IpAddr> =
            self.cluster_addresses.iter().copied().filter_map(source_for).collect();
        let private = private_link(&links, default_route.as_deref(), &sources);
        let mut networks = predefined(&links, private, default_route.as_deref());
        for (name, network) in &self.networks {
            // A template without a result must select nothing, not every interface.
            let interface =
                evaluate(&network.interface, &self.bridge).unwrap_or_else(|_| "/".to_owned());
            networks.insert(name.clone(), HostNetwork { interface, ..network.clone() });
        }
        let configured = networks.get(DEFAULT_NETWORK).filter(|it| it.selects_addresses());
        if let Some(own) = configured.filter(|_| self.prefers_private) {
            return with_default_network(own, &networks);
        }
        let advertised = private.filter(|_| self.prefers_private);
        let default = match advertised {
            Some(link) => link.name.clone(),
            None => evaluate(&self.interface, &self.bridge).unwrap_or_else(|_| "lo".to_owned()),
        };
        let mut interfaces = network::detect(&default, &networks);
        if advertised.is_some() {
            for interface in &mut interfaces {
                interface.addresses.retain(|a| a.network != DEFAULT_NETWORK || !is_public(a.ip));
            }
        }
        interfaces
    }

    /// Returns a warning for each setting that names an interface without an address. It is not an
    /// error, because a VPN interface may appear after the agent has started.
    pub fn warnings(&self) -> Vec<String> {
        let of_network = |(name, network): (&String, &HostNetwork)| {
            let setting = format!("client.host_network.{name}.interface");
            (setting, network.interface.clone(), "jobs that use this network are not placed")
        };
        let effect = "ports and services use 127.0.0.1";
        let default = ("client.network_interface".to_owned(), self.interface.clone(), effect);
        let all = std::iter::once(default).chain(self.networks.iter().map(of_network));
        let named: Vec<_> = all.filter(|(_, text, _)| !text.is_empty()).collect();
        if named.is_empty() {
            return Vec::new();
        }
        let existing: Vec<String> = network::addresses_by_interface().into_keys().collect();
        let warning = |(setting, text, effect): (String, String, &str)| {
            let problem = match evaluate(&text, &self.bridge) {
                Ok(name) if existing.contains(&name) => return None,
                Ok(name) => format!("this host has no interface `{name}` with an address"),
                Err(problem) => problem,
            };
            let existing = existing.join(", ");
            Some(format!("`{setting}`: {problem}, so {effect}; hint: choose one of {existing}"))
        };
        named.into_iter().filter_map(warning).collect()
    }
}

impl HostNetwork {
    /// Returns whether the block has more than `reserved_ports`.
    pub fn selects_addresses(&self) -> bool {
        !(self.cidr.is_empty() && self.interface.is_empty())
    }

    /// Returns whether the network has a public address of this host, which has `addresses`.
    pub fn has_public_address(&self, addresses: &[stead_template::InterfaceAddress]) -> bool {
        let Ok(interface) = evaluate(&self.interface, "") else { return false };
        let own = Self { interface, ..self.clone() };
        addresses
            .iter()
            .any(|it| is_public(it.address) && network::belongs(&own, &it.interface, it.address))
    }
}

/// Returns the interfaces of a host whose default network is exactly `own`, or else loopback.
fn with_default_network(own: &HostNetwork, all: &BTreeMap<String, HostNetwork>) -> Vec<Interface> {
    let mut found = network::addresses_by_interface().into_iter();
    let first = found.find(|(name, ips)| ips.iter().any(|ip| network::belongs(own, name, *ip)));
    let Some((first, _)) = first else { return network::detect("lo", all) };
    let mut interfaces = network::detect(&first, all);
    for Interface { name, addresses, .. } in &mut interfaces {
        addresses.retain(|it| it.network != DEFAULT_NETWORK || network::belongs(own, name, it.ip));
    }
    interfaces
}

/// Returns the interface name in `text`, which may be a go-sockaddr template. A template selects
/// the agent's `bridge` only by name, or the result would change when the first task starts.
fn evaluate(text: &str, bridge: &str) -> Result<String, String> {
    if !text.contains("{{") {
        return Ok(text.to_owned());
    }
    let mut host = network::addresses();
    host.retain(|one| one.interface != bridge || text.contains(bridge));
    let found = stead_template::find_addresses("interface", text, &host);
    let found = found.map_err(|error| format!("the template failed ({error})"))?;
    let name = found.split_whitespace().next().map(str::to_owned);
    name.ok_or_else(|| "the template selects no interface".to_owned())
}

/// Returns the source address of the route to `destination`. No packet is sent.
fn source_for(destination: IpAddr) -> Option<IpAddr> {
    let any: IpAddr = match destination {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect((destination, 9)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// Returns the private link that other nodes are most likely to reach: the link of the cluster's
/// own traffic, of the default route, of a private network, or of a VPN, in that order. Any other
/// bridge leads only to local containers.
fn private_link<'a>(
    links: &'a [HostLink],
    default_route: Option<&str>,
    cluster_sources: &[IpAddr],
) -> Option<&'a HostLink> {
    let rank = |link: &HostLink| match link.kind {
        LinkKind::Loopback => None,
        _ if cluster_sources.iter().any(|source| link.has(*source)) => Some(0),
        _ if default_route == Some(link.name.as_str()) => Some(1),
        LinkKind::Other if link.is_container_veth() => None,
        LinkKind::Other if !link.name.starts_with("tailscale") => Some(2),
        LinkKind::Other | LinkKind::Tunnel => Some(3),
        LinkKind::Bridge => None,
    };
    let private = links.iter().filter(|link| link.is_private());
    let ranked = private.filter_map(|link| Some((rank(link)?, link)));
    ranked.min_by_key(|(rank, link)| (*rank, link.name.clone())).map(|(_, link)| link)
}

/// Returns the predefined host networks. One without addresses selects nothing.
fn predefined(
    links: &[HostLink],
    private: Option<&HostLink>,
    default_route: Option<&str>,
) -> BTreeMap<String, HostNetwork> {
    let network = |addresses: Vec<IpAddr>| {
        let range = |ip: IpAddr| format!("{ip}/{}", if ip.is_ipv4() { 32 } else { 128 });
        let cidr = addresses.into_iter().map(range).collect::<Vec<_>>().join(",");
        HostNetwork { cidr, ..HostNetwork::default() }
    };
    let uplinks = links
        .iter()
        .filter(|link| link.kind != LinkKind::Bridge || default_route == Some(link.name.as_str()));
    let public = uplinks.flat_map(HostLink::stable_addresses).filter(|ip| is_public(*ip));
    let private = private.into_iter().flat_map(HostLink::stable_addresses);
    let loopback = vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
    BTreeMap::from([
        (LOOPBACK_NETWORK.to_owned(), network(loopback)),
        (PRIVATE_NETWORK.to_owned(), network(private.filter(|ip| is_private(*ip)).collect())),
        (PUBLIC_NETWORK.to_owned(), network(public.collect())),
    ])
}

#[cfg(test)]
mod tests {
    use stead_network::host_links::HostLinkAddress;

    use super::*;

    fn link(name: &str, kind: LinkKind, ip: [u8; 4]) -> HostLink {
        let address = HostLinkAddress { ip: ip.into(), prefix: 32, is_temporary: false };
        HostLink { name: name.to_owned(), kind, addresses: vec![address] }
    }

    fn selection(interface: &str) -> AddressSelection {
        let mut config = ClientConfig::new("/none".into(), "/none".into());
        interface.clone_into(&mut config.network_interface);
        AddressSelection::of(&config)
    }

    #[test]
    fn the_link_of_the_cluster_is_preferred_and_container_bridges_are_skipped() {
        let links = [
            link("docker0", LinkKind::Bridge, [172, 17, 0, 1]),
            link("eth0", LinkKind::Other, [203, 0, 113, 2]),
            link("a-vpn", LinkKind::Tunnel, [100, 64, 0, 2]),
            link("enp7s0", LinkKind::Other, [10, 0, 0, 2]),
        ];
        let chosen = |count: usize, route: &str, sources: &[IpAddr]| {
            private_link(&links[..count], Some(route), sources).map(|link| link.name.clone())
        };
        assert_eq!(chosen(4, "eth0", &[]).unwrap(), "enp7s0");
        assert_eq!(chosen(4, "eth0", &[[100, 64, 0, 2].into()]).unwrap(), "a-vpn");
        assert_eq!(chosen(4, "docker0", &[]).unwrap(), "docker0");
        assert_eq!(chosen(3, "eth0", &[[203, 0, 113, 2].into()]).unwrap(), "a-vpn");
        assert_eq!(chosen(2, "eth0", &[]), None);
    }

    #[test]
    fn template_selects_the_default_interface() {
        let selection =
            selection(r#"{{ GetAllInterfaces | include "name" "^lo$" | attr "name" }}"#);
        assert_eq!(selection.warnings(), [""; 0]);
        assert_eq!(selection.interfaces()[0].name, "lo");
    }

    #[test]
    fn missing_interface_is_reported_and_falls_back_to_loopback() {
        for text in ["no-such-link", "{{ NoSuchFunction }}", r#"{{ "" }}"#] {
            let selection = selection(text);
            assert!(selection.warnings()[0].starts_with("`client.network_interface`: "), "{text}");
            assert_eq!(selection.interfaces()[0].name, "lo", "{text}");
        }
    }
}

//! The nftables table `inet filter-stead`, as data. It restricts who reaches the ports of jobs, and
//! keeps the host from routing other hosts' packets.
//!
//! ```text
//! packet in ──► ingress ──► ports ──────────► private ──► private_link
//!               before      looks up address  checks the  checks the
//!               DNAT        and port          input link  destination
//! ```
//!
//! The table runs before DNAT and before the socket lookup, so it covers forwarded ports, the
//! userland proxy and tasks in the host's network alike. It lists what is allowed, so a link or an
//! address that appears while no agent runs stays closed. Ports of other programs are not affected.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use stead_model::exposure::is_private;

use super::host_links::{HostLink, LinkKind};
use super::mesh;
use super::rules::{Expression as E, Family};
use super::types::Protocol;

const FAMILIES: [Family; 2] = [Family::V4, Family::V6];

/// Destinations that a private link may address: private, link-local, multicast and broadcast.
const NOT_PUBLIC: [(IpAddr, u8); 9] = [
    (IpAddr::V4(Ipv4Addr::new(10, 0, 0, 0)), 8),
    (IpAddr::V4(Ipv4Addr::new(172, 16, 0, 0)), 12),
    (IpAddr::V4(Ipv4Addr::new(192, 168, 0, 0)), 16),
    (IpAddr::V4(Ipv4Addr::new(100, 64, 0, 0)), 10),
    (IpAddr::V4(Ipv4Addr::new(169, 254, 0, 0)), 16),
    (IpAddr::V4(Ipv4Addr::new(224, 0, 0, 0)), 3),
    (IpAddr::V6(Ipv6Addr::new(0xfc00, 0, 0, 0, 0, 0, 0, 0)), 7),
    (IpAddr::V6(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0)), 10),
    (IpAddr::V6(Ipv6Addr::new(0xff00, 0, 0, 0, 0, 0, 0, 0)), 8),
];

/// Kinds of links whose traffic is forwarded although stead enabled forwarding. Their owners, such
/// as Docker or a VPN, may have started later and found forwarding already on.
const ROUTED_KINDS: [&str; 6] = ["bridge", "tun", "wireguard", "vxlan", "ovpn", "ovpn-dco"];

/// A set of the table. Sets with addresses exist once per family.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Set {
    /// Addresses and ports that any client may reach.
    Open,
    /// Exceptions from [`Set::Open`], where only the other protocol of a port may be public.
    NotOpen(Protocol),
    /// Addresses and ports that the cluster's nodes may reach.
    Cluster,
    /// Addresses and ports that only private links may reach.
    Private,
    /// Source addresses of the cluster's nodes.
    Peers,
    /// Ports that only private links may reach, on any other address.
    HostPrivate,
    /// Ports that only the host and its tasks may reach, on any other address.
    HostClosed,
    /// Ports that only the host may reach, on any other address.
    HostLoopback,
    /// Ports that only the host, its tasks and [`Set::Nodes`] may reach. The other sets also apply.
    Protected,
    /// Source addresses of the cluster's nodes, including the private ones.
    Nodes,
    /// Ports to which the rules of [`crate::undeclared`] do not apply.
    Declared,
}

/// A set with its family, which is `None` for a set of ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SetId(pub(crate) Set, pub(crate) Option<Family>);

impl SetId {
    pub(crate) fn all() -> impl Iterator<Item = Self> {
        let by_address =
            [Set::Open, Set::Cluster, Set::Private, Set::Peers, Set::Nodes].into_iter();
        let by_address = by_address.chain([Protocol::Tcp, Protocol::Udp].map(Set::NotOpen));
        let by_address = by_address.flat_map(|set| FAMILIES.map(|family| Self(set, Some(family))));
        let by_port =
            [Set::HostPrivate, Set::HostClosed, Set::HostLoopback, Set::Protected, Set::Declared];
        by_address.chain(by_port.map(|set| Self(set, None)))
    }

    pub(crate) fn name(self) -> String {
        let name = match self.0 {
            Set::Open => "open",
            Set::NotOpen(Protocol::Tcp) => "not_open_tcp",
            Set::NotOpen(Protocol::Udp) => "not_open_udp",
            Set::Cluster => "cluster",
            Set::Private => "private",
            Set::Peers => "peers",
            Set::HostPrivate => "host_private",
            Set::HostClosed => "host_closed",
            Set::HostLoopback => "host_loopback",
            Set::Protected => "protected",
            Set::Nodes => "nodes",
            Set::Declared => "declared",
        };
        match self.1 {
            Some(Family::V4) => format!("{name}4"),
            Some(Family::V6) => format!("{name}6"),
            None => name.to_owned(),
        }
    }
}

/// An element of a set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Entry {
    pub(crate) set: Set,
    pub(crate) address: Option<IpAddr>,
    pub(crate) port: Option<u16>,
}

impl Entry {
    pub(crate) fn pair(set: Set, address: IpAddr, port: u16) -> Self {
        Self { set, address: Some(address), port: Some(port) }
    }

    pub(crate) fn port(set: Set, port: u16) -> Self {
        Self { set, address: None, port: Some(port) }
    }

    pub(crate) fn peer(address: IpAddr) -> Self {
        Self { set: Set::Peers, address: Some(address), port: None }
    }

    pub(crate) fn set_id(&self) -> SetId {
        SetId(self.set, self.address.map(family))
    }
}

/// A match or an action.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    /// An expression that the main table also uses.
    Plain(E),
    /// Matches the source address for [`Set::Peers`] and [`Set::Nodes`], and otherwise the destination.
    In(SetId),
    /// Matches the reply direction of a connection.
    Reply,
    /// Matches a destination that is not routed on: local, broadcast or multicast.
    NotRouted,
    /// Matches the kind of the input link.
    FromKind(&'static str),
    /// Matches a broadcast or multicast destination, in the input hook.
    ToGroup,
    /// Matches the TCP segment that opens a connection.
    Syn,
    /// Matches the packet's priority.
    HasPriority(u32),
    /// Sets the packet's priority.
    SetPriority(u32),
    /// Evaluates a chain, and continues here unless it has a verdict.
    Jump(&'static str),
}

use Step::Plain;

/// A chain, with its hook (`NF_INET_*`) and priority if it is a base chain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Chain {
    pub(crate) name: &'static str,
    pub(crate) hook: Option<(i32, i32)>,
    pub(crate) rules: Vec<Vec<Step>>,
}

/// The desired table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Filter {
    pub(crate) chains: Vec<Chain>,
    pub(crate) entries: BTreeSet<Entry>,
}

/// Builds the chains. `links` excludes the bridge. `restricted` are the families for which stead,
/// and not the operator, enabled forwarding.
pub(crate) fn chains(bridge: &str, links: &[HostLink], restricted: &[Family]) -> Vec<Chain> {
    let links: Vec<&HostLink> = links.iter().filter(|l| l.kind != LinkKind::Loopback).collect();
    let ingress = vec![
        vec![from("lo"), Plain(E::Accept)],
        vec![Step::Reply, Plain(E::Accept)],
        vec![Plain(E::Protocol(Protocol::Tcp)), Step::Jump("ports")],
        vec![Plain(E::Protocol(Protocol::Udp)), Step::Jump("ports")],
    ];
    let private_link = NOT_PUBLIC.iter().map(|(network, prefix)| {
        let destination = E::Destination { network: *network, mask: subnet(*network, *prefix).1 };
        vec![Plain(E::Family(family(*network))), Plain(destination), Plain(E::Accept)]
    });
    let forward = forward(bridge, &links, restricted);
    vec![
        // After connection tracking (-200) and before DNAT (-100).
        Chain { name: "ingress", hook: Some((libc::NF_INET_PRE_ROUTING, -150)), rules: ingress },
        Chain { name: "ports", hook: None, rules: ports(bridge) },
        Chain { name: "protected", hook: None, rules: protected(bridge) },
        Chain { name: "private", hook: None, rules: private(bridge, &links, Plain(E::Drop)) },
        Chain { name: "private_link", hook: None, rules: private_link.collect() },
        Chain { name: "forward", hook: Some((libc::NF_INET_FORWARD, 0)), rules: forward },
    ]
}

/// Keep in step with [`admits_anyone`].
fn ports(bridge: &str) -> Vec<Vec<Step>> {
    let is_protected = Step::In(SetId(Set::Protected, None));
    let mut rules = vec![vec![is_protected, Step::NotRouted, Step::Jump("protected")]];
    for family in FAMILIES {
        let (is, within) = (Plain(E::Family(family)), |set| Step::In(SetId(set, Some(family))));
        rules.push(vec![is.clone(), within(Set::Cluster), within(Set::Peers), Plain(E::Accept)]);
        for protocol in [Protocol::Tcp, Protocol::Udp] {
            let (only, listed) = (Plain(E::Protocol(protocol)), within(Set::NotOpen(protocol)));
            rules.push(vec![is.clone(), only, listed, Step::Jump("private")]);
        }
        rules.push(vec![is.clone(), within(Set::Open), Plain(E::Accept)]);
        rules.push(vec![is, within(Set::Private), Step::Jump("private")]);
    }
    let within = |set| Step::In(SetId(set, None));
    let not_from_tasks = Plain(E::NotFrom(bridge.to_owned()));
    rules.extend([
        vec![within(Set::HostLoopback), Step::NotRouted, Plain(E::Drop)],
        vec![within(Set::HostClosed), not_from_tasks, Plain(E::Local), Plain(E::Drop)],
        vec![within(Set::HostPrivate), Step::NotRouted, Step::Jump("private")],
    ]);
    rules
}

/// Returns whether a table with `entries` lets an arbitrary client reach `port` on `address`.
pub(crate) fn admits_anyone(entries: &BTreeSet<Entry>, address: IpAddr, port: u16) -> bool {
    if entries.contains(&Entry::port(Set::Protected, port)) {
        return false;
    }
    let by_port = [Set::HostLoopback, Set::HostClosed, Set::HostPrivate];
    entries.contains(&Entry::pair(Set::Open, address, port))
        || !(entries.contains(&Entry::pair(Set::Private, address, port))
            || by_port.into_iter().any(|set| entries.contains(&Entry::port(set, port))))
}

fn protected(bridge: &str) -> Vec<Vec<Step>> {
    let links = [bridge, mesh::LINK].map(|link| vec![from(link), Plain(E::Return)]);
    let nodes = FAMILIES.map(|family| {
        vec![Plain(E::Family(family)), Step::In(SetId(Set::Nodes, Some(family))), Plain(E::Return)]
    });
    links.into_iter().chain(nodes).chain([vec![Plain(E::Drop)]]).collect()
}

/// Accepts the packets of private networks, and applies `otherwise` to the rest.
pub(crate) fn private(bridge: &str, links: &[&HostLink], otherwise: Step) -> Vec<Vec<Step>> {
    let mut rules = [bridge, mesh::LINK].map(|link| vec![from(link), Plain(E::Accept)]).to_vec();
    for link in links {
        if link.is_private() {
            rules.push(vec![from(&link.name), Step::Jump("private_link")]);
            continue;
        }
        // A private address on a public link serves its own subnet only.
        for address in link.addresses.iter().filter(|address| is_private(address.ip)) {
            let (network, mask) = subnet(address.ip, address.prefix);
            let host_mask = subnet(address.ip, u8::MAX).1;
            rules.push(vec![
                from(&link.name),
                Plain(E::Family(family(address.ip))),
                Plain(E::Destination { network: address.ip, mask: host_mask }),
                Plain(E::Source { network, mask }),
                Plain(E::Accept),
            ]);
        }
    }
    rules.push(vec![otherwise]);
    rules
}

fn forward(bridge: &str, links: &[&HostLink], restricted: &[Family]) -> Vec<Vec<Step>> {
    if restricted.is_empty() {
        return Vec::new();
    }
    let accept = |step| vec![step, Plain(E::Accept)];
    // The main table filters the bridge's traffic. DNAT is another program's published port.
    let own = [E::Established, E::Redirected, E::From(bridge.to_owned()), E::To(bridge.to_owned())];
    let unrestricted = FAMILIES.into_iter().filter(|family| !restricted.contains(family));
    let mut rules: Vec<Vec<Step>> =
        own.into_iter().chain(unrestricted.map(E::Family)).map(Plain).map(accept).collect();
    for link in links.iter().filter(|link| !link.is_private()) {
        if link.kind == LinkKind::Bridge {
            // With `br_netfilter`, frames between the ports of a bridge traverse this hook.
            rules.push(vec![from(&link.name), Plain(E::To(link.name.clone())), Plain(E::Accept)]);
        }
        rules.push(vec![from(&link.name), Plain(E::Drop)]);
    }
    let containers = links.iter().filter(|link| link.is_container_veth());
    rules.extend(containers.map(|link| accept(from(&link.name))));
    rules.extend(ROUTED_KINDS.map(Step::FromKind).map(accept));
    rules.push(vec![Plain(E::Drop)]);
    rules
}

pub(crate) fn from(link: &str) -> Step {
    Plain(E::From(link.to_owned()))
}

pub(crate) fn family(address: IpAddr) -> Family {
    if address.is_ipv4() { Family::V4 } else { Family::V6 }
}

/// Returns the network address and mask of a subnet. A prefix that is too long selects one address.
pub(crate) fn subnet(address: IpAddr, prefix: u8) -> (IpAddr, IpAddr) {
    match address {
        IpAddr::V4(v4) => {
            let mask = Ipv4Addr::from_bits(!u32::MAX.checked_shr(prefix.into()).unwrap_or(0));
            ((v4 & mask).into(), mask.into())
        }
        IpAddr::V6(v6) => {
            let mask = Ipv6Addr::from_bits(!u128::MAX.checked_shr(prefix.into()).unwrap_or(0));
            ((v6 & mask).into(), mask.into())
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use stead_model::exposure::is_public;

    use super::*;

    proptest! {
        #[test]
        fn private_links_may_address_every_private_and_no_public_address(address: IpAddr) {
            let is_listed =
                NOT_PUBLIC.iter().any(|(network, prefix)| subnet(address, *prefix).0 == *network);
            // No host has an address in the reserved range 240.0.0.0/4.
            let is_reserved = matches!(address, IpAddr::V4(v4) if v4.octets()[0] >= 240);
            prop_assert!(is_listed || !is_private(address));
            prop_assert!(!is_listed || !is_public(address) || is_reserved);
        }
    }

    #[test]
    fn forwarding_is_unrestricted_on_a_host_that_already_forwarded() {
        let links = [HostLink::example("eth0", &["203.0.113.2/32"])];
        let forward = |restricted: &[Family]| chains("br", &links, restricted).pop().unwrap().rules;
        assert!(forward(&[]).is_empty());
        let rules = forward(&[Family::V6]);
        assert!(rules.contains(&vec![Plain(E::Family(Family::V4)), Plain(E::Accept)]));
        assert_eq!(rules.last(), Some(&vec![Plain(E::Drop)]));
    }
}

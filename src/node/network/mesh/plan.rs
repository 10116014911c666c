//! The policy rules and routes of the mesh, as data.
//!
//! ```text
//! 5260  lookup 4650                the peers' bridge subnets, without exceptions
//! 5261  goto 5263                  bypass: SSH, API, RPC, WireGuard, and marked packets
//! 5262  ipproto P lookup 4649      the peers' host addresses
//! 5263  nop
//! ```
//!
//! The rules follow those that route Tailscale's own packets (5210 to 5250) and precede its table
//! (5270), so the tunnel can run over Tailscale. Rule 5262 names each protocol, because the reverse
//! path check of an ARP request has none and must find the physical link. All of this survives a
//! flush of nftables.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use crate::rules::Family;

pub(super) const SUBNET_TABLE: u32 = 4650;
pub(super) const HOST_TABLE: u32 = 4649;
pub(super) const PRIORITIES: RangeInclusive<u32> = 5260..=END;
const END: u32 = 5263;
/// Bit of the firewall mark that keeps a packet to a host address outside the tunnel.
pub(crate) const BYPASS_MARK: u32 = 0x1000;
/// The usual port of the operator's own WireGuard link, over which the mesh may run.
const OTHER_WIREGUARD_PORT: u16 = 51820;

const TCP: u8 = 6;
const UDP: u8 = 17;
const SCTP: u8 = 132;

/// A network address with its prefix length.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Prefix {
    /// The first address.
    pub network: IpAddr,
    /// Number of significant bits.
    pub length: u8,
}

impl From<IpAddr> for Prefix {
    fn from(network: IpAddr) -> Self {
        Self { network, length: if network.is_ipv4() { 32 } else { 128 } }
    }
}

/// Addresses of a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Destination {
    /// A host address or a bridge subnet.
    pub prefix: Prefix,
    /// The address of this host to send from. `None` while it has none that the peer accepts.
    pub source: Option<IpAddr>,
}

/// Inputs of the routing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topology {
    /// Link name of this node's bridge.
    pub bridge: String,
    /// MTU of the link.
    pub mtu: u32,
    /// UDP port of the tunnel.
    pub port: u16,
    /// TCP ports of host addresses that stay outside the tunnel.
    pub bypass_ports: Vec<u16>,
    /// Host addresses that the peers accept from this node.
    pub addresses: Vec<IpAddr>,
    /// Bridge subnets that the peers accept from this node.
    pub subnets: Vec<Prefix>,
    /// Host addresses of the peers.
    pub peer_hosts: Vec<Destination>,
    /// Bridge subnets of the peers.
    pub peer_subnets: Vec<Destination>,
}

impl Topology {
    pub(super) fn bypass_udp_ports(&self) -> [u16; 2] {
        [self.port, OTHER_WIREGUARD_PORT]
    }
}

/// Action of a rule, in the order in which rules can be added without misrouting a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Action {
    Nop,
    Goto(u32),
    Lookup(u32),
}

/// A policy routing rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rule {
    pub(super) action: Action,
    pub(super) family: Family,
    pub(super) priority: u32,
    pub(super) mark: Option<u32>,
    pub(super) protocol: Option<u8>,
    /// Matches only packets of this host's own sockets, so that a task's port never bypasses.
    pub(super) local_port: Option<u16>,
    pub(super) remote_port: Option<u16>,
}

pub(super) type Rules = BTreeSet<Rule>;

impl Rule {
    pub(super) fn new(family: Family, priority: u32, action: Action) -> Self {
        let (mark, protocol, local_port, remote_port) = (None, None, None, None);
        Self { action, family, priority, mark, protocol, local_port, remote_port }
    }
}

/// A route into a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Route {
    pub(super) table: u32,
    pub(super) prefix: Prefix,
    pub(super) link: u32,
    pub(super) source: Option<IpAddr>,
}

pub(super) fn family(address: IpAddr) -> Family {
    if address.is_ipv4() { Family::V4 } else { Family::V6 }
}

pub(super) fn rules(topology: &Topology) -> Rules {
    let destinations = topology.peer_hosts.iter().chain(&topology.peer_subnets);
    let families: BTreeSet<Family> = destinations.map(|to| family(to.prefix.network)).collect();
    let mut rules = Rules::new();
    for family in families {
        rules.insert(Rule::new(family, END - 3, Action::Lookup(SUBNET_TABLE)));
        let bypass = Rule::new(family, END - 2, Action::Goto(END));
        rules.insert(Rule { mark: Some(BYPASS_MARK), ..bypass });
        let tcp = topology.bypass_ports.iter().map(|port| (TCP, *port));
        let ports = tcp.chain(topology.bypass_udp_ports().map(|port| (UDP, port)));
        // The kernel rejects the first and the last port in a rule.
        for (protocol, port) in ports.filter(|(_, port)| (1..u16::MAX).contains(port)) {
            rules.insert(Rule { protocol: Some(protocol), local_port: Some(port), ..bypass });
            rules.insert(Rule { protocol: Some(protocol), remote_port: Some(port), ..bypass });
        }
        // ICMP errors quote the payload.
        let icmp = if family == Family::V4 { 1 } else { 58 };
        let hosts = Rule::new(family, END - 1, Action::Lookup(HOST_TABLE));
        rules.extend([icmp, TCP, UDP, SCTP].map(|number| Rule { protocol: Some(number), ..hosts }));
        rules.insert(Rule::new(family, END, Action::Nop));
    }
    rules
}

pub(super) fn routes(topology: &Topology, link: u32) -> BTreeSet<Route> {
    let route =
        |table, to: &Destination| Route { table, prefix: to.prefix, link, source: to.source };
    let hosts = topology.peer_hosts.iter().map(|to| route(HOST_TABLE, to));
    hosts.chain(topology.peer_subnets.iter().map(|to| route(SUBNET_TABLE, to))).collect()
}

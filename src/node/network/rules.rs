//! The nftables table `inet stead`, as data. The `dns` module defines a second table.
//!
//! ```text
//! packet in ──guard──► prerouting ──► forward ──────────────► postrouting ──► out
//!                          │ DNAT by map  │ filters traffic       │ masquerades outbound,
//! local ──► output ────────┘              │ to the bridge         │ loopback and hairpin traffic
//! ```
//!
//! A published port is a map element, not a rule, so the cost is one lookup for any number of
//! ports. Each family and protocol has two maps: one keyed by address and port, and one keyed by
//! port for ports published on all addresses.
//!
//! nftables evaluates every chain at a hook, so an accept here cannot override another program's
//! drop. [`ForwardingMode`] selects the fallback for that case.
//!
//! Pure: no I/O, clock or randomness.

use std::net::{IpAddr, Ipv6Addr};

use super::ipam::{Subnet4, Subnet6};
use super::types::{Attachment, BindScope, NetworkPlan, Protocol};
use super::{dns, mesh};

/// Returns the name of the `inet` table: `stead` for the default bridge, otherwise
/// `stead-<bridge>`.
pub fn table_name(bridge: &str) -> String {
    if bridge == DEFAULT_BRIDGE { "stead".to_owned() } else { format!("stead-{bridge}") }
}

/// Default bridge name.
pub const DEFAULT_BRIDGE: &str = "stead0";

/// Destination port of the forwarding probe (the discard port).
pub const PROBE_PORT: u16 = 9;

/// Address and counters of the forwarding probe. Firewalls have separate rules per family, so each
/// family has its own.
#[derive(Debug, Clone, Copy)]
pub struct ProbeTarget {
    /// Destination address. It is reserved for documentation (RFC 5737, RFC 3849), so no real host
    /// is reached.
    pub address: IpAddr,
    /// Counter of probes that reach the forward hook, before any other chain.
    pub seen: &'static str,
    /// Counter of probes that no forward chain dropped.
    pub passed: &'static str,
}

impl ProbeTarget {
    /// Returns the probe target for `family`.
    pub fn of(family: Family) -> Self {
        match family {
            Family::V4 => {
                Self { address: [192, 0, 2, 1].into(), seen: "probe_seen", passed: "probe_passed" }
            }
            Family::V6 => Self {
                address: [0x2001, 0xdb8, 0, 0, 0, 0, 0, 1].into(),
                seen: "probe6_seen",
                passed: "probe6_passed",
            },
        }
    }
}

/// Data path of published ports, which depends on whether the host forwards packets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ForwardingMode {
    /// The kernel applies DNAT, which preserves the client's address.
    Forwarded,
    /// Only IPv4 is forwarded. IPv6 clients go through the userland proxy.
    ForwardedV4,
    /// Another firewall drops forwarded packets. All remote clients go through the userland proxy.
    Proxied,
}

/// Parameters of the table.
#[derive(Debug, Clone)]
pub struct TableInput<'a> {
    /// Link name of the bridge.
    pub bridge: &'a str,
    /// The bridge's IPv4 subnet.
    pub subnet_v4: Subnet4,
    /// The bridge's IPv6 subnet.
    pub subnet_v6: Option<Subnet6>,
    /// Selects the families for which incoming packets get DNAT.
    pub reach: ForwardingMode,
}

/// IP address family.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Family {
    /// IPv4
    V4,
    /// IPv6
    V6,
}

/// One of the eight DNAT maps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Map {
    /// Family of the addresses in keys and targets.
    pub family: Family,
    /// Transport protocol.
    pub protocol: Protocol,
    /// The key includes the destination address as well as the port.
    pub by_address: bool,
}

impl Map {
    /// Returns all eight maps.
    pub fn all() -> impl Iterator<Item = Self> {
        [Family::V4, Family::V6].into_iter().flat_map(|family| {
            [Protocol::Tcp, Protocol::Udp].into_iter().flat_map(move |protocol| {
                [true, false].map(|by_address| Self { family, protocol, by_address })
            })
        })
    }

    /// Returns the map's name in the table.
    pub fn name(self) -> &'static str {
        match (self.protocol, self.family, self.by_address) {
            (Protocol::Tcp, Family::V4, false) => "tcp4",
            (Protocol::Tcp, Family::V6, false) => "tcp6",
            (Protocol::Udp, Family::V4, false) => "udp4",
            (Protocol::Udp, Family::V6, false) => "udp6",
            (Protocol::Tcp, Family::V4, true) => "tcp4_at",
            (Protocol::Tcp, Family::V6, true) => "tcp6_at",
            (Protocol::Udp, Family::V4, true) => "udp4_at",
            (Protocol::Udp, Family::V6, true) => "udp6_at",
        }
    }
}

/// A map element: one published port and its DNAT target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Element {
    /// The map that contains it.
    pub map: Map,
    /// Destination address, in maps keyed by address.
    pub address: Option<IpAddr>,
    /// Destination port.
    pub port: u16,
    /// Target address in the namespace, of the map's family.
    pub target: IpAddr,
    /// Target port in the namespace.
    pub target_port: u16,
}

/// Netfilter hook.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hook {
    /// Incoming packets, before routing.
    Prerouting,
    /// Packets routed from one link to another.
    Forward,
    /// Locally generated packets.
    Output,
    /// Outgoing packets, after routing.
    Postrouting,
}

/// A base chain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chain {
    /// Name in the table.
    pub name: &'static str,
    /// Hook that the chain is attached to.
    pub hook: Hook,
    /// Lower values run first.
    pub priority: i32,
    /// `true` for type `nat`, which sees only a connection's first packet, and `false` for type
    /// `filter`.
    pub nat: bool,
    /// Rules, in evaluation order.
    pub rules: Vec<Vec<Expression>>,
}

/// A match or an action. Evaluation of a rule stops at the first failed match.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Expression {
    /// Matches the address family.
    Family(Family),
    /// Matches the transport protocol.
    Protocol(Protocol),
    /// Matches the input link.
    From(String),
    /// Matches any other input link.
    NotFrom(String),
    /// Matches the output link.
    To(String),
    /// Matches any other output link.
    NotTo(String),
    /// Matches the source subnet.
    Source { network: IpAddr, mask: IpAddr },
    /// Matches the destination subnet.
    Destination { network: IpAddr, mask: IpAddr },
    /// Matches the destination port.
    Port(u16),
    /// Matches a destination address of this host.
    Local,
    /// Matches connections that had DNAT applied.
    Redirected,
    /// Matches established and related connections.
    Established,
    /// Applies DNAT from the map, or stops the rule if the map has no matching element.
    Redirect(Map),
    /// Rewrites the source address to that of the output link.
    Masquerade,
    /// Increments a named counter.
    Count(&'static str),
    /// Accepts the packet in this chain.
    Accept,
    /// Drops the packet.
    Drop,
    /// Skips the rest of this chain.
    Return,
}

use Expression as E;

/// A table's structure, without its map elements.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Table {
    /// Counter names.
    pub counters: Vec<&'static str>,
    /// DNAT maps.
    pub maps: Vec<Map>,
    /// Base chains.
    pub chains: Vec<Chain>,
}

/// Builds the desired table.
pub fn table(input: &TableInput<'_>) -> Table {
    let mut chains = vec![guard(input), output(), postrouting(input), forward(input)];
    let prerouting = |rules| Chain {
        name: "prerouting",
        hook: Hook::Prerouting,
        priority: -100,
        nat: true,
        rules,
    };
    chains.extend(match input.reach {
        ForwardingMode::Forwarded => Some(prerouting(redirects(Map::all()))),
        ForwardingMode::ForwardedV4 => {
            Some(prerouting(redirects(Map::all().filter(|map| map.family == Family::V4))))
        }
        ForwardingMode::Proxied => None,
    });
    chains.extend(probes(input));
    let targets = [Family::V4, Family::V6].map(ProbeTarget::of);
    let counters = targets.iter().flat_map(|target| [target.seen, target.passed]).collect();
    Table { counters, maps: Map::all().collect(), chains }
}

/// Drops loopback-addressed packets from any link but `lo`. With `route_localnet`, a port published
/// on `127.0.0.1` would otherwise be reachable from the LAN. Also drops DNS queries to the gateway
/// that do not come from tasks, which would be forwarded to a host resolver.
fn guard(input: &TableInput<'_>) -> Chain {
    let destination = |network: [u8; 4], mask: [u8; 4]| E::Destination {
        network: network.into(),
        mask: mask.into(),
    };
    let from_elsewhere = || E::NotFrom("lo".to_owned());
    let loopback = destination([127, 0, 0, 0], [255, 0, 0, 0]);
    let mut rules = vec![vec![E::Family(Family::V4), loopback, from_elsewhere(), E::Drop]];
    for protocol in [Protocol::Tcp, Protocol::Udp] {
        let gateway = destination(input.subnet_v4.gateway().octets(), [255; 4]);
        let dns_query = [E::Family(Family::V4), E::Protocol(protocol), gateway, E::Port(dns::PORT)];
        let not_from_tasks = [from_elsewhere(), E::NotFrom(input.bridge.to_owned()), E::Drop];
        rules.push(dns_query.into_iter().chain(not_from_tasks).collect());
    }
    Chain { name: "guard", hook: Hook::Prerouting, priority: -300, nat: false, rules }
}

fn redirects(maps: impl Iterator<Item = Map>) -> Vec<Vec<E>> {
    maps.map(|map| {
        let mut rule = vec![E::Family(map.family), E::Protocol(map.protocol)];
        if !map.by_address {
            rule.push(E::Local);
        }
        rule.push(E::Redirect(map));
        rule
    })
    .collect()
}

fn output() -> Chain {
    // IPv6 has no `route_localnet`, so traffic to `::1` goes through the userland proxy.
    let loopback = E::Destination {
        network: Ipv6Addr::LOCALHOST.into(),
        mask: Ipv6Addr::from(u128::MAX).into(),
    };
    let mut rules = vec![vec![E::Family(Family::V6), loopback, E::Return]];
    rules.extend(redirects(Map::all()));
    Chain { name: "output", hook: Hook::Output, priority: -100, nat: true, rules }
}

/// Returns the family, network address and mask of each bridge subnet.
fn networks(input: &TableInput<'_>) -> Vec<(Family, IpAddr, IpAddr)> {
    let v4 = input.subnet_v4;
    let v4 = (Family::V4, v4.network().into(), v4.mask().into());
    let v6 = input.subnet_v6.map(|v6| (Family::V6, v6.network().into(), v6.mask().into()));
    std::iter::once(v4).chain(v6).collect()
}

fn postrouting(input: &TableInput<'_>) -> Chain {
    let bridge = || input.bridge.to_owned();
    let mut rules = Vec::new();
    for (family, network, mask) in networks(input) {
        let own = E::Source { network, mask };
        // Outbound traffic.
        rules.push(vec![E::Family(family), own.clone(), E::NotTo(bridge()), E::Masquerade]);
        // Hairpin: when a namespace reaches itself or a neighbour through a published port, the
        // reply must return through the host.
        rules.push(vec![E::Family(family), own, E::To(bridge()), E::Redirected, E::Masquerade]);
    }
    let loopback = E::Source { network: [127, 0, 0, 0].into(), mask: [255, 0, 0, 0].into() };
    rules.push(vec![E::Family(Family::V4), loopback, E::To(bridge()), E::Masquerade]);
    Chain { name: "postrouting", hook: Hook::Postrouting, priority: 100, nat: true, rules }
}

/// Allows only replies, published ports and the mesh into the bridge, so that a LAN host with a route
/// to the subnet cannot reach unpublished ports.
fn forward(input: &TableInput<'_>) -> Chain {
    let to = || E::To(input.bridge.to_owned());
    let rules = vec![
        vec![E::From(input.bridge.to_owned()), E::Accept],
        vec![E::From(mesh::LINK.to_owned()), E::Accept],
        vec![to(), E::Established, E::Accept],
        vec![to(), E::Redirected, E::Accept],
        vec![to(), E::Drop],
    ];
    Chain { name: "forward", hook: Hook::Forward, priority: 0, nat: false, rules }
}

/// Counts a probe before and after all other forward chains, then drops it before it leaves the
/// host.
fn probes(input: &TableInput<'_>) -> [Chain; 2] {
    let (mut seen, mut passed) = (Vec::new(), Vec::new());
    for (family, network, mask) in networks(input) {
        let target = ProbeTarget::of(family);
        let host_mask = match family {
            Family::V4 => [u8::MAX; 4].into(),
            Family::V6 => [u8::MAX; 16].into(),
        };
        let probe = vec![
            E::Family(family),
            E::Source { network, mask },
            E::Destination { network: target.address, mask: host_mask },
            E::Protocol(Protocol::Udp),
            E::Port(PROBE_PORT),
        ];
        seen.push([probe.clone(), vec![E::Count(target.seen)]].concat());
        passed.push([probe, vec![E::Count(target.passed), E::Drop]].concat());
    }
    let chain = |name, hook, rules| Chain { name, hook, priority: -400, nat: false, rules };
    [chain("probe_seen", Hook::Forward, seen), chain("probe_passed", Hook::Postrouting, passed)]
}

/// Returns the map elements of a plan. Empty unless it is in bridge mode.
pub fn elements(plan: &NetworkPlan) -> Vec<Element> {
    let Attachment::Bridge { v4, v6, .. } = &plan.attachment else { return Vec::new() };
    let mut elements = Vec::new();
    for port in &plan.ports {
        for protocol in port.protocols.each() {
            let mut push = |family, address: Option<IpAddr>, target: IpAddr| {
                elements.push(Element {
                    map: Map { family, protocol: *protocol, by_address: address.is_some() },
                    address,
                    port: port.host_port,
                    target,
                    target_port: port.to,
                });
            };
            match &port.scope {
                BindScope::Every => {
                    push(Family::V4, None, v4.address.into());
                    if let Some(v6) = v6 {
                        push(Family::V6, None, v6.address.into());
                    }
                }
                BindScope::At(addresses) => {
                    for address in addresses {
                        match (address, v6) {
                            (IpAddr::V4(_), _) => {
                                push(Family::V4, Some(*address), v4.address.into());
                            }
                            (IpAddr::V6(a), Some(v6)) if !a.is_loopback() => {
                                push(Family::V6, Some(*address), v6.address.into());
                            }
                            (IpAddr::V6(_), _) => {}
                        }
                    }
                }
            }
        }
    }
    elements
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Address4, Address6, PlannedPort, Protocols};

    fn input(reach: ForwardingMode) -> TableInput<'static> {
        let subnet_v6 = Some("fd00::/64".parse().unwrap());
        TableInput { bridge: "stead0", subnet_v4: Subnet4::DEFAULT, subnet_v6, reach }
    }

    fn plan(scope: BindScope, protocols: Protocols) -> NetworkPlan {
        let address = [172, 26, 64, 2].into();
        let gateway = [172, 26, 64, 1].into();
        let v6 = ("fd00::2".parse().unwrap(), "fd00::1".parse().unwrap());
        NetworkPlan {
            alloc_id: "a".to_owned(),
            attachment: Attachment::Bridge {
                netns: "a".to_owned(),
                veth: "vsa".to_owned(),
                offset: 2,
                v4: Address4 { address, prefix: 20, gateway },
                v6: Some(Address6 { address: v6.0, prefix: 64, gateway: v6.1 }),
            },
            hostname: "a".to_owned(),
            dns: None,
            ports: vec![PlannedPort {
                label: "http".to_owned(),
                scope,
                host_port: 8080,
                to: 80,
                protocols,
            }],
        }
    }

    fn formatted(plan: &NetworkPlan) -> Vec<String> {
        let show = |e: Element| {
            let at = e.address.map(|a| format!("{a} ")).unwrap_or_default();
            format!("{}: {at}{} -> {} {}", e.map.name(), e.port, e.target, e.target_port)
        };
        elements(plan).into_iter().map(show).collect()
    }

    #[test]
    fn a_port_on_every_address_is_in_the_maps_without_addresses() {
        let formatted = formatted(&plan(BindScope::Every, Protocols::Both));
        let expected = [
            "tcp4: 8080 -> 172.26.64.2 80",
            "tcp6: 8080 -> fd00::2 80",
            "udp4: 8080 -> 172.26.64.2 80",
            "udp6: 8080 -> fd00::2 80",
        ];
        assert_eq!(formatted, expected);
    }

    #[test]
    fn ipv6_loopback_gets_no_map_element() {
        let addresses = ["192.168.1.5", "fd11::5", "127.0.0.1", "::1"].map(|a| a.parse().unwrap());
        let formatted = formatted(&plan(BindScope::At(addresses.to_vec()), Protocols::Tcp));
        let expected = [
            "tcp4_at: 192.168.1.5 8080 -> 172.26.64.2 80",
            "tcp6_at: fd11::5 8080 -> fd00::2 80",
            "tcp4_at: 127.0.0.1 8080 -> 172.26.64.2 80",
        ];
        assert_eq!(formatted, expected);
    }

    #[test]
    fn proxied_mode_has_no_prerouting_chain() {
        let names =
            |reach| table(&input(reach)).chains.iter().map(|chain| chain.name).collect::<Vec<_>>();
        assert!(names(ForwardingMode::Forwarded).contains(&"prerouting"));
        assert!(!names(ForwardingMode::Proxied).contains(&"prerouting"));
        assert!(names(ForwardingMode::Proxied).contains(&"output"));
    }

    #[test]
    fn rules_match_the_family_before_reading_a_header() {
        for rule in
            table(&input(ForwardingMode::Forwarded)).chains.iter().flat_map(|chain| &chain.rules)
        {
            let header_match = rule.iter().position(|e| {
                matches!(
                    e,
                    E::Source { .. } | E::Destination { .. } | E::Redirect(_) | E::Masquerade
                )
            });
            let family = rule.iter().position(|e| matches!(e, E::Family(_)));
            assert!(
                header_match.is_none() || family < header_match && family.is_some(),
                "{rule:?}"
            );
        }
    }
}

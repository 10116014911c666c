//! The nftables table `inet mesh-stead`, as data.
//!
//! | Chain | Purpose |
//! |---|---|
//! | `prerouting`, `output` | Mark packets for a peer that are not this node's own, so that they bypass the tunnel |
//! | `forward` | Clamps the MSS, keeps the node from routing between the tunnel and other hosts, and drops task traffic that lost its route into the tunnel |
//! | `postrouting` | Gives packets a source that the peer accepts |
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::LINK;
use super::plan::{Prefix, Topology, family};
use crate::filter::subnet;
use crate::rules::{Expression as E, Family, Hook};
use crate::types::Protocol;

pub(crate) use super::plan::BYPASS_MARK;

pub(crate) const FAMILIES: [Family; 2] = [Family::V4, Family::V6];

/// A match or an action.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    /// An expression that the main table also uses.
    Plain(E),
    /// Matches a destination that is a host address of a peer.
    ToPeer(Family),
    /// Matches any other destination.
    NotToPeer(Family),
    /// Matches the reply direction of a connection.
    Reply,
    /// Matches the address that the connection was opened to.
    OpenedTo { network: IpAddr, mask: IpAddr },
    /// Matches the kind of the input link.
    FromKind(&'static str),
    /// Matches packets with [`BYPASS_MARK`].
    Marked,
    /// Sets [`BYPASS_MARK`].
    Mark,
    /// Lowers the MSS option of a TCP SYN.
    ClampMss(u16),
    /// Rewrites the source address.
    SetSource(IpAddr),
    /// Maps the source address to itself, which prevents a later chain from masquerading it.
    KeepSource(Family),
}

use Step::Plain;

const ACCEPT: Step = Plain(E::Accept);
const DROP: Step = Plain(E::Drop);

/// A base chain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Chain {
    pub(crate) name: &'static str,
    pub(crate) hook: Hook,
    pub(crate) priority: i32,
    /// `filter`, `route` or `nat`.
    pub(crate) kind: &'static str,
    pub(crate) rules: Vec<Vec<Step>>,
}

/// The desired table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Table {
    pub(crate) peers: BTreeSet<IpAddr>,
    pub(crate) chains: Vec<Chain>,
}

pub(super) fn table(topology: &Topology) -> Table {
    // Containers of any program are behind a bridge or a veth link. Other hosts are not.
    let routed = ["bridge", "veth"].map(|kind| vec![Step::FromKind(kind), ACCEPT]);
    let prerouting = [foreign_replies(topology), routed.to_vec(), vec![vec![Step::Mark]]].concat();
    let chain = |name, hook, priority, kind, rules| Chain { name, hook, priority, kind, rules };
    Table {
        peers: topology.peer_hosts.iter().map(|to| to.prefix.network).collect(),
        chains: vec![
            // After DNAT (-100), when the destination is final.
            chain("prerouting", Hook::Prerouting, -90, "filter", prerouting),
            chain("output", Hook::Output, -90, "route", foreign_replies(topology)),
            chain("forward", Hook::Forward, -10, "filter", forward(topology)),
            // Before the masquerading of the main table and of Docker (100).
            chain("postrouting", Hook::Postrouting, 90, "nat", postrouting(topology)),
        ],
    }
}

fn is(address: IpAddr) -> Step {
    Plain(E::Family(family(address)))
}

fn source(prefix: Prefix) -> Step {
    let (network, mask) = subnet(prefix.network, prefix.length);
    Plain(E::Source { network, mask })
}

fn destination(prefix: Prefix) -> Step {
    let (network, mask) = subnet(prefix.network, prefix.length);
    Plain(E::Destination { network, mask })
}

/// A peer that connects to a floating address of this host, or uses the host as its gateway, does
/// not use the tunnel and would drop replies that do.
fn foreign_replies(topology: &Topology) -> Vec<Vec<Step>> {
    let others = |family| vec![Plain(E::Family(family)), Step::NotToPeer(family), ACCEPT];
    let mut rules = FAMILIES.map(others).to_vec();
    let hosts = topology.addresses.iter().copied().map(Prefix::from);
    for own in hosts.chain(topology.subnets.iter().copied()) {
        let (network, mask) = subnet(own.network, own.length);
        rules.push(vec![is(network), Step::Reply, Step::OpenedTo { network, mask }, ACCEPT]);
    }
    rules.push(vec![Step::Reply, Step::Mark, ACCEPT]);
    rules
}

fn forward(topology: &Topology) -> Vec<Vec<Step>> {
    let (inbound, outbound) = (Plain(E::From(LINK.to_owned())), Plain(E::To(LINK.to_owned())));
    let from_tasks = Plain(E::From(topology.bridge.clone()));
    let to_peer = |family| [Plain(E::Family(family)), Step::ToPeer(family)];
    let mut rules = Vec::new();
    for (family, header_bytes) in [(Family::V4, 40), (Family::V6, 60)] {
        let mss = u16::try_from(topology.mtu.saturating_sub(header_bytes)).unwrap_or(u16::MAX);
        for direction in [&inbound, &outbound] {
            let tcp = [Plain(E::Family(family)), Plain(E::Protocol(Protocol::Tcp))];
            rules.push([&[direction.clone()][..], &tcp, &[Step::ClampMss(mss)]].concat());
        }
    }
    rules.extend([
        vec![Plain(E::To(topology.bridge.clone())), ACCEPT],
        vec![inbound.clone(), Plain(E::Established), ACCEPT],
        vec![inbound.clone(), Plain(E::Redirected), ACCEPT],
        vec![inbound, DROP],
        vec![outbound.clone(), Plain(E::Established), ACCEPT],
    ]);
    for wanted in FAMILIES {
        // Any other source would get the host's address, which isolated tasks trust.
        let own = topology.subnets.iter().find(|own| family(own.network) == wanted);
        let sent = [outbound.clone(), from_tasks.clone(), Plain(E::Family(wanted))];
        rules.push(sent.into_iter().chain(own.copied().map(source)).chain([ACCEPT]).collect());
    }
    for family in FAMILIES {
        rules.push([&[outbound.clone()][..], &to_peer(family), &[ACCEPT]].concat());
    }
    rules.push(vec![outbound, DROP]);
    // The remaining packets leave unencrypted.
    for to in &topology.peer_subnets {
        rules.push(vec![from_tasks.clone(), is(to.prefix.network), destination(to.prefix), DROP]);
    }
    rules.push(vec![Step::Marked, ACCEPT]);
    let tcp = topology.bypass_ports.iter().map(|port| (Protocol::Tcp, *port));
    for (protocol, port) in tcp.chain(topology.bypass_udp_ports().map(|port| (Protocol::Udp, port)))
    {
        rules.push(vec![Plain(E::Protocol(protocol)), Plain(E::Port(port)), ACCEPT]);
    }
    for family in FAMILIES {
        rules.push([&[from_tasks.clone()][..], &to_peer(family), &[DROP]].concat());
    }
    rules
}

/// Between bridges, a task keeps its address. Towards a host address it has this host's, as it does
/// without the mesh.
fn postrouting(topology: &Topology) -> Vec<Vec<Step>> {
    let mut rules = vec![vec![Plain(E::NotTo(LINK.to_owned())), ACCEPT]];
    for own in &topology.subnets {
        let family = family(own.network);
        let to_subnet = Step::NotToPeer(family);
        rules.push(vec![is(own.network), source(*own), to_subnet, Step::KeepSource(family)]);
    }
    rules
        .extend(topology.addresses.iter().map(|own| vec![is(*own), source((*own).into()), ACCEPT]));
    let destinations = || topology.peer_hosts.iter().chain(&topology.peer_subnets);
    for wanted in FAMILIES {
        let sources = destinations().filter_map(|to| to.source);
        let mut sources = sources.chain(topology.addresses.iter().copied());
        let Some(usual) = sources.find(|address| family(*address) == wanted) else { continue };
        for to in destinations() {
            if let Some(other) = to.source.filter(|own| *own != usual && family(*own) == wanted) {
                rules.push(vec![is(other), destination(to.prefix), Step::SetSource(other)]);
            }
        }
        rules.push(vec![is(usual), Step::SetSource(usual)]);
    }
    rules
}

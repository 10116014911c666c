//! The rules that keep the undeclared ports of tasks in the host's network private.
//!
//! ```text
//! new connection from outside ──► tagged here ──► socket of a task: dropped by its cgroup
//!                                             └─► any other socket: delivered
//! ```
//!
//! These rules drop nothing. The driver attaches the program that does to each task's cgroup, so
//! the rules name neither ports nor cgroups, and a saved ruleset still loads after a reboot. The tag
//! is the packet's priority, which is unused on local delivery. Its mark belongs to other programs.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use stead_model::exposure::is_private;

use super::filter::{self, Chain, Entry, Set, SetId, Step, Step::Plain, from};
use super::host_links::{HostLink, LinkKind};
use super::rules::{Expression as E, Family};
use super::types::Protocol;

/// Priority of the packets that tasks must not receive. Running tasks depend on this value.
pub const OUTSIDE_TAG: u32 = 0x5354_0001;
/// Priority of the packets for a declared port, which another agent's table must not tag.
const DECLARED_TAG: u32 = 0x5354_0002;
/// The entry that shows `doctor` that the rules are installed.
pub(crate) const INSTALLED: Entry = Entry { set: Set::Declared, address: None, port: Some(0) };

/// The allocations that need the rules, and the exceptions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostTasks {
    /// IDs of allocations with a task in the host's network.
    pub allocs: BTreeSet<String>,
    /// Ports that are public without a declaration.
    pub public_ports: Vec<u16>,
    /// Whether the other nodes have only a public address to reach this one at.
    pub admits_peers: bool,
}

impl HostTasks {
    /// Returns the entries of the ports that are not tagged. Other rules decide on `declared` ones.
    pub(crate) fn entries(&self, declared: impl Iterator<Item = u16>) -> Vec<Entry> {
        let ports = declared.chain(self.public_ports.iter().copied());
        ports.map(|port| Entry::port(Set::Declared, port)).chain([INSTALLED]).collect()
    }

    /// Returns the chains to add to those of [`filter::chains`].
    pub(crate) fn chains(&self, bridge: &str, links: &[HostLink]) -> [Chain; 2] {
        let (accept, udp) = (|| Plain(E::Accept), || Plain(E::Protocol(Protocol::Udp)));
        let input = vec![
            // A packet from a tunnel can inherit the tag of the packet that carried it.
            vec![Step::HasPriority(OUTSIDE_TAG), Step::SetPriority(0)],
            vec![Step::HasPriority(DECLARED_TAG), accept()],
            vec![from("lo"), accept()],
            vec![Step::Reply, accept()],
            // The kernel may not have tracked the start of an outgoing connection.
            vec![Plain(E::Protocol(Protocol::Tcp)), Step::Syn, Step::Jump("undeclared")],
            // In hole punching, the peer's first datagram can precede the task's.
            vec![udp(), Plain(E::Established), accept()],
            vec![udp(), Step::Jump("undeclared")],
        ];
        let declared = Step::In(SetId(Set::Declared, None));
        let mut rules = vec![vec![declared, Step::SetPriority(DECLARED_TAG), accept()]];
        if self.admits_peers {
            rules.extend([Family::V4, Family::V6].map(|family| {
                vec![Plain(E::Family(family)), Step::In(SetId(Set::Peers, Some(family))), accept()]
            }));
        }
        let links: Vec<_> = links.iter().filter(|link| link.kind != LinkKind::Loopback).collect();
        rules.extend(links.iter().copied().filter(|link| !link.is_private()).flat_map(discovery));
        rules.extend(filter::private(bridge, &links, Step::SetPriority(OUTSIDE_TAG)));
        [
            // Last, so that no other program's rule replaces the tag.
            Chain { name: "input", hook: Some((libc::NF_INET_LOCAL_IN, 10_000)), rules: input },
            Chain { name: "undeclared", hook: None, rules },
        ]
    }
}

/// Admits the multicasts and broadcasts of a LAN whose link also has a public address.
fn discovery(link: &HostLink) -> Vec<Vec<Step>> {
    let private = link.addresses.iter().filter(|address| is_private(address.ip));
    let mut sources: Vec<_> = private.map(|it| filter::subnet(it.ip, it.prefix)).collect();
    if sources.iter().any(|(network, _)| network.is_ipv4()) {
        // A DHCP client has no address yet.
        sources.push(filter::subnet(Ipv4Addr::UNSPECIFIED.into(), 32));
    }
    let rule = |(network, mask)| {
        vec![
            from(&link.name),
            Plain(E::Family(filter::family(network))),
            Plain(E::Source { network, mask }),
            Step::ToGroup,
            Plain(E::Accept),
        ]
    };
    sources.into_iter().map(rule).collect()
}

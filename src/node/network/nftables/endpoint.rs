//! The table inside the namespace of an [endpoint](crate::endpoint). Its family is `ip`, because
//! `inet` has no `dup`. Attribute numbers are from `linux/netfilter/nf_tables.h`.

use std::io;
use std::net::{IpAddr, Ipv4Addr};

use stead_model::endpoint::IpNet;

use super::Nftables;
use super::encode::{self, APPEND, CREATE, REG_1, REG32_01, add_expression};
use crate::actor::INTERFACE;
use crate::endpoint::{Assignment, Lease, RESOLVER, Tenure, sockets};
use crate::nfnetlink::wire::{Attributes, Message};
use crate::rules::{Expression as E, Family};
use crate::types::Protocol;
use crate::{dns, sysctl};

const TABLE: &str = "stead-endpoint";
const LOOPBACK: IpNet = IpNet::new_assert(IpAddr::V4(Ipv4Addr::LOCALHOST), 8);

enum Step {
    Plain(E),
    Dnat(IpAddr, Option<u16>),
    Snat(IpAddr),
    /// Sends a copy of the packet to this neighbour.
    Duplicate(IpAddr),
}

use Step::Plain;

type Rules = Vec<Vec<Step>>;

fn from(source: impl Into<IpNet>) -> Step {
    let source = source.into();
    Plain(E::Source { network: source.network(), mask: source.netmask() })
}

fn to(destination: impl Into<IpNet>) -> Step {
    let destination = destination.into();
    Plain(E::Destination { network: destination.network(), mask: destination.netmask() })
}

fn incoming() -> Step {
    Plain(E::From(INTERFACE.to_owned()))
}

/// With `route_localnet`, neighbours could otherwise reach the ports on the loopback.
fn guard() -> Rules {
    [from(LOOPBACK), to(LOOPBACK)].map(|side| vec![incoming(), side, Plain(E::Drop)]).into()
}

/// A dropped packet creates no conntrack entry, so a passed connection never counts as established.
fn handover(receivers: &[Lease]) -> Rules {
    let pass = |lease: &Lease| {
        let tcp = Plain(E::Protocol(Protocol::Tcp));
        vec![incoming(), tcp, to(lease.kept), Step::Duplicate(lease.own), Plain(E::Drop)]
    };
    let own = vec![Plain(E::Established), Plain(E::Accept)];
    std::iter::once(own).chain(receivers.iter().map(pass)).collect()
}

fn inbound(assigned: &Assignment) -> Rules {
    let (own, main) = (assigned.node.own, assigned.main().kept);
    Vec::from_iter((own != main).then(|| vec![incoming(), to(own), Step::Dnat(main, None)]))
}

fn resolver(assigned: &Assignment) -> Rules {
    let address = IpAddr::V4(RESOLVER);
    let rule = |protocol| {
        let target = if assigned.has_own_resolver {
            Step::Dnat(address, Some(sockets::PORT))
        } else {
            Step::Dnat(assigned.node.gateway, None)
        };
        vec![to(address), Plain(E::Protocol(protocol)), Plain(E::Port(dns::PORT)), target]
    };
    [Protocol::Udp, Protocol::Tcp].map(rule).into()
}

/// Only the neighbours in its subnet see a kept address.
fn outbound(assigned: &Assignment) -> Rules {
    let node = &assigned.node;
    let mut rules = vec![
        vec![Plain(E::NotTo(INTERFACE.to_owned())), Plain(E::Return)],
        vec![from(LOOPBACK), Step::Snat(node.own)],
    ];
    for lease in assigned.on_bridge().filter(|it| it.kept.is_ipv4() && it.kept != node.own) {
        let is_held = lease.tenure == Tenure::Held;
        let to_neighbour = if is_held { Plain(E::Return) } else { Step::Snat(lease.own) };
        rules.extend([
            vec![from(lease.kept), to(node.gateway), Step::Snat(node.own)],
            vec![from(lease.kept), to(lease.subnet), to_neighbour],
            vec![from(lease.kept), Step::Snat(node.own)],
        ]);
    }
    if assigned.main() != node {
        // A VPN server masquerades its clients as the main address, which the host does not route.
        let subnets = assigned.on_bridge().skip(1).filter(|lease| lease.kept.is_ipv4());
        rules.extend(subnets.map(|lease| vec![to(lease.subnet), Plain(E::Return)]));
        rules.push(vec![Step::Snat(node.own)]);
    }
    rules
}

/// Creates the table in the calling thread's namespace, or replaces its rules.
pub(crate) fn install(assigned: &Assignment, receivers: &[Lease]) -> io::Result<()> {
    let chains = [
        ("guard", "filter", libc::NF_INET_PRE_ROUTING, -300_i32, guard()),
        ("handover", "filter", libc::NF_INET_PRE_ROUTING, -150, handover(receivers)),
        ("inbound", "nat", libc::NF_INET_PRE_ROUTING, -90, inbound(assigned)),
        ("resolver", "nat", libc::NF_INET_LOCAL_OUT, -102, resolver(assigned)),
        ("outbound", "nat", libc::NF_INET_POST_ROUTING, 90, outbound(assigned)),
    ];
    let mut messages = vec![
        object(libc::NFT_MSG_NEWTABLE, CREATE, |_| ()),
        object(libc::NFT_MSG_DELRULE, 0, |_| ()),
    ];
    for (name, kind, hook, priority, rules) in chains {
        messages.push(object(libc::NFT_MSG_NEWCHAIN, CREATE, |a| {
            a.text(3, name).text(7, kind).nested(4, |h| {
                h.be32(1, hook.cast_unsigned()).be32(2, priority.cast_unsigned());
            });
        }));
        messages.extend(rules.iter().map(|rule| {
            object(libc::NFT_MSG_NEWRULE, CREATE | APPEND, |a| {
                a.text(2, name).nested(4, |list| {
                    for step in rule {
                        encode_step(list, step);
                    }
                });
            })
        }));
    }
    Nftables::open(TABLE.to_owned())?.commit(messages)?;
    if assigned.has_own_resolver {
        return Ok(());
    }
    sysctl::write(&format!("net/ipv4/conf/{INTERFACE}/route_localnet"), "1")
}

fn object(message: i32, flags: u16, fill: impl FnOnce(&mut Attributes)) -> Message {
    let mut attributes = Attributes::default();
    fill(attributes.text(1, TABLE));
    let header = [encode::family_number(Family::V4), 0, 0, 0];
    Message::new(encode::kind(message), flags, &header, &attributes)
}

fn encode_step(list: &mut Attributes, step: &Step) {
    use super::docker_bridge::{dnat, load};

    if let Step::Dnat(address, _) | Step::Snat(address) | Step::Duplicate(address) = step {
        load(list, REG_1, &encode::address_bytes(*address));
    }
    match step {
        Plain(expression) => encode::encode(list, expression),
        Step::Dnat(_, port) => {
            if let Some(port) = port {
                load(list, REG32_01, &port.to_be_bytes());
            }
            dnat(list, port.is_some());
        }
        Step::Snat(_) => add_expression(list, "nat", |d| {
            d.be32(1, 0).be32(2, 2).be32(3, REG_1);
        }),
        Step::Duplicate(_) => add_expression(list, "dup", |d| {
            d.be32(1, REG_1);
        }),
    }
}

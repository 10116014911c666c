//! Reconciles the kernel's policy rules and routes with the plan. Attribute numbers are from
//! `linux/fib_rules.h` and `linux/rtnetlink.h`.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use super::plan::{self, Action, Prefix, Route, Rule, Rules};
use crate::nfnetlink::Netlink;
use crate::nfnetlink::wire::{Attributes, Message, Reply, as_u16};
use crate::rules::Family;

/// Size of `struct fib_rule_hdr` and of `struct rtmsg`.
const HEADER_BYTES: usize = 12;
const CREATE: u16 = as_u16(libc::NLM_F_CREATE);
const REPLACE: u16 = as_u16(libc::NLM_F_REPLACE);

const RULE_INPUT_LINK: u16 = 3;
const RULE_GOTO: u16 = 4;
const RULE_PRIORITY: u16 = 6;
const RULE_MARK: u16 = 10;
const RULE_TABLE: u16 = 15;
const RULE_MARK_MASK: u16 = 16;
const RULE_ORIGIN: u16 = 21;
const RULE_PROTOCOL: u16 = 22;
const RULE_SOURCE_PORTS: u16 = 23;
const RULE_DESTINATION_PORTS: u16 = 24;

const ACTION_LOOKUP: u8 = 1;
const ACTION_GOTO: u8 = 2;
const ACTION_NOP: u8 = 3;

/// Adds the missing rules, and then deletes the other rules of the mesh. Returns whether any was
/// missing.
pub(super) fn sync_rules(netlink: &mut Netlink, desired: &Rules) -> io::Result<bool> {
    let mut current = Rules::new();
    netlink.dump(dump(libc::RTM_GETRULE), |reply| current.extend(decode_rule(reply)))?;
    for rule in desired.difference(&current) {
        netlink.request(encode_rule(libc::RTM_NEWRULE, CREATE, rule))?;
    }
    for rule in current.iter().rev().filter(|rule| !desired.contains(rule)) {
        netlink.request(encode_rule(libc::RTM_DELRULE, 0, rule))?;
    }
    Ok(!desired.is_subset(&current))
}

/// Returns the routes of the mesh's tables.
pub(super) fn routes(netlink: &mut Netlink) -> io::Result<BTreeSet<Route>> {
    let mut current = BTreeSet::new();
    netlink.dump(dump(libc::RTM_GETROUTE), |reply| current.extend(decode_route(reply)))?;
    Ok(current)
}

/// Adds or replaces routes, and then deletes the others.
pub(super) fn sync_routes(
    netlink: &mut Netlink,
    current: &BTreeSet<Route>,
    desired: &BTreeSet<Route>,
) -> io::Result<()> {
    for route in desired.difference(current) {
        let add = |route| encode_route(libc::RTM_NEWROUTE, CREATE | REPLACE, &route);
        // The source may have just disappeared, or be a tentative IPv6 address.
        let without_source = Route { source: None, ..*route };
        netlink.request(add(*route)).or_else(|_| netlink.request(add(without_source)))?;
    }
    let wanted: BTreeSet<_> = desired.iter().map(|route| (route.table, route.prefix)).collect();
    for route in current.iter().filter(|route| !wanted.contains(&(route.table, route.prefix))) {
        netlink.request(encode_route(libc::RTM_DELROUTE, 0, route))?;
    }
    Ok(())
}

fn dump(kind: u16) -> Message {
    Message::new(kind, 0, &[0; HEADER_BYTES], &Attributes::default())
}

fn family_number(family: Family) -> u8 {
    match family {
        Family::V4 => 2,
        Family::V6 => 10,
    }
}

fn encode_rule(kind: u16, flags: u16, rule: &Rule) -> Message {
    let mut attributes = Attributes::default();
    // systemd-networkd deletes foreign rules at each start, unless their origin is the kernel.
    attributes.u32(RULE_PRIORITY, rule.priority).bytes(RULE_ORIGIN, &[libc::RTPROT_KERNEL]);
    let action = match rule.action {
        Action::Nop => ACTION_NOP,
        Action::Goto(priority) => {
            attributes.u32(RULE_GOTO, priority);
            ACTION_GOTO
        }
        Action::Lookup(table) => {
            attributes.u32(RULE_TABLE, table);
            ACTION_LOOKUP
        }
    };
    let range = |port: u16| [port.to_ne_bytes(); 2].concat();
    if let Some(mark) = rule.mark {
        attributes.u32(RULE_MARK, mark).u32(RULE_MARK_MASK, mark);
    }
    if let Some(protocol) = rule.protocol {
        attributes.bytes(RULE_PROTOCOL, &[protocol]);
    }
    if let Some(port) = rule.local_port {
        attributes.text(RULE_INPUT_LINK, "lo").bytes(RULE_SOURCE_PORTS, &range(port));
    }
    if let Some(port) = rule.remote_port {
        attributes.bytes(RULE_DESTINATION_PORTS, &range(port));
    }
    let header = [family_number(rule.family), 0, 0, 0, 0, 0, 0, action, 0, 0, 0, 0];
    Message::new(kind, flags, &header, &attributes)
}

fn attribute<'a>(reply: &Reply<'a>, wanted: u16) -> Option<&'a [u8]> {
    reply.attributes(HEADER_BYTES).find(|(kind, _)| *kind == wanted).map(|(_, value)| value)
}

fn number(reply: &Reply<'_>, kind: u16) -> Option<u32> {
    attribute(reply, kind)?.first_chunk().copied().map(u32::from_ne_bytes)
}

/// Returns `None` for a rule of another program.
fn decode_rule(reply: &Reply<'_>) -> Option<Rule> {
    let header: &[u8; HEADER_BYTES] = reply.body.first_chunk()?;
    let family = [Family::V4, Family::V6].into_iter().find(|f| family_number(*f) == header[0])?;
    let priority = number(reply, RULE_PRIORITY).filter(|at| plan::PRIORITIES.contains(at))?;
    attribute(reply, RULE_ORIGIN).filter(|origin| **origin == [libc::RTPROT_KERNEL])?;
    let action = match header[7] {
        ACTION_LOOKUP => Action::Lookup(number(reply, RULE_TABLE)?),
        ACTION_GOTO => Action::Goto(number(reply, RULE_GOTO)?),
        ACTION_NOP => Action::Nop,
        _ => return None,
    };
    let port = |kind| attribute(reply, kind)?.first_chunk().copied().map(u16::from_ne_bytes);
    Some(Rule {
        mark: number(reply, RULE_MARK),
        protocol: attribute(reply, RULE_PROTOCOL).and_then(|value| value.first().copied()),
        local_port: port(RULE_SOURCE_PORTS),
        remote_port: port(RULE_DESTINATION_PORTS),
        ..Rule::new(family, priority, action)
    })
}

fn encode_route(kind: u16, flags: u16, route: &Route) -> Message {
    let octets = |address| match address {
        IpAddr::V4(v4) => v4.octets().to_vec(),
        IpAddr::V6(v6) => v6.octets().to_vec(),
    };
    let mut attributes = Attributes::default();
    attributes.u32(libc::RTA_TABLE, route.table).u32(libc::RTA_OIF, route.link);
    attributes.bytes(libc::RTA_DST, &octets(route.prefix.network));
    if let Some(source) = route.source {
        attributes.bytes(libc::RTA_PREFSRC, &octets(source));
    }
    let mut header = [0; HEADER_BYTES];
    header[0] = family_number(plan::family(route.prefix.network));
    header[1] = route.prefix.length;
    if kind == libc::RTM_NEWROUTE {
        header[5..8].copy_from_slice(&[
            libc::RTPROT_STATIC,
            libc::RT_SCOPE_LINK,
            libc::RTN_UNICAST,
        ]);
    } else {
        header[6] = libc::RT_SCOPE_NOWHERE;
    }
    Message::new(kind, flags, &header, &attributes)
}

/// Returns `None` for a route of another table, and for a cached path MTU.
fn decode_route(reply: &Reply<'_>) -> Option<Route> {
    let header: &[u8; HEADER_BYTES] = reply.body.first_chunk()?;
    let table = number(reply, libc::RTA_TABLE)?;
    let flags = u32::from_ne_bytes(*header.last_chunk()?);
    if ![plan::HOST_TABLE, plan::SUBNET_TABLE].contains(&table) || flags & libc::RTM_F_CLONED != 0 {
        return None;
    }
    let address = |kind| {
        let bytes = attribute(reply, kind)?;
        let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
        v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
    };
    Some(Route {
        table,
        prefix: Prefix { network: address(libc::RTA_DST)?, length: header[1] },
        link: number(reply, libc::RTA_OIF)?,
        source: address(libc::RTA_PREFSRC),
    })
}

//! Filters and orders lists of interface addresses. Pure: no I/O, clock or randomness.

use std::cmp::Ordering;
use std::net::{IpAddr, Ipv4Addr};

use stead_sys::sort::Order as _;

use super::address::{block, cidr};
use super::ranges::{self, Block};
use crate::data_source::InterfaceAddress;
use crate::function::regex;

type Selector = Box<dyn Fn(&InterfaceAddress) -> bool>;

/// Returns the test of `include` and `exclude`.
pub(super) fn selector(name: &str, argument: &str) -> Result<Selector, String> {
    let in_any = |blocks: Vec<Block>| -> Selector {
        Box::new(move |one| blocks.iter().any(|outer| outer.contains(block(one))))
    };
    let invalid =
        |word: &str, expected: &str| format!("invalid {name} {word:?}: expected {expected}");
    let selector: Selector = match name.to_lowercase().as_str() {
        "name" => {
            let pattern = regex::read(argument)?;
            Box::new(move |one| pattern.is_match(&one.interface))
        }
        "address" => {
            let pattern = regex::read(argument)?;
            Box::new(move |one| {
                pattern.is_match(&cidr(one)) || pattern.is_match(&one.address.to_string())
            })
        }
        "port" => {
            let is_match = regex::read(argument)?.is_match("0");
            Box::new(move |_| is_match)
        }
        "network" => {
            let parse = |word| Block::parse(word).ok_or_else(|| invalid(word, "CIDR notation"));
            in_any(argument.split('|').map(parse).collect::<Result<_, _>>()?)
        }
        "rfc" | "rfcs" => {
            let expected = "the number of an RFC that reserves addresses, such as 1918";
            let parse = |word| ranges::of_rfc(word).ok_or_else(|| invalid(word, expected));
            in_any(argument.split('|').map(parse).collect::<Result<Vec<_>, _>>()?.concat())
        }
        "size" => {
            let prefix = argument.parse::<u8>().ok().filter(|prefix| *prefix <= 128);
            let prefix = prefix.ok_or_else(|| invalid(argument, "a prefix length"))?;
            Box::new(move |one| one.prefix == prefix)
        }
        "type" => {
            let (mut v4, mut v6) = (false, false);
            for word in argument.to_lowercase().split('|') {
                match word {
                    "ip" => (v4, v6) = (true, true),
                    "ipv4" => v4 = true,
                    "ipv6" => v6 = true,
                    "unix" => {}
                    _ => return Err(invalid(word, "IP, IPv4, IPv6 or unix")),
                }
            }
            Box::new(move |one| if one.address.is_ipv4() { v4 } else { v6 })
        }
        "flag" | "flags" => flags(&argument.to_lowercase())?,
        _ => {
            return Err(format!(
                "unknown selector {name:?}: expected address, flags, name, network, port, rfc, \
                 size or type"
            ));
        }
    };
    Ok(selector)
}

/// Selects an address if its interface has all of the named interface flags, or if it has any of
/// the named address properties.
fn flags(names: &str) -> Result<Selector, String> {
    let mut required: Vec<(&'static str, bool)> = Vec::new();
    let mut properties: Vec<fn(IpAddr) -> bool> = Vec::new();
    for name in names.split('|') {
        match name {
            "up" | "down" => required.push(("up", name == "up")),
            "broadcast" => required.push(("broadcast", true)),
            "point-to-point" | "pointtopoint" => required.push(("pointToPoint", true)),
            "loopback" => {
                required.push(("loopback", true));
                properties.push(|ip| ip.is_loopback());
            }
            "multicast" => {
                required.push(("multicast", true));
                properties.push(|ip| ip.is_multicast());
            }
            "forwardable" => properties.push(ranges::is_forwardable),
            "global unicast" => properties.push(is_global_unicast),
            "link-local unicast" => properties.push(ranges::is_link_local),
            "interface-local multicast" => properties.push(|ip| multicast_scope(ip) == Some(1)),
            "link-local multicast" => properties.push(|ip| multicast_scope(ip) == Some(2)),
            "unspecified" => properties.push(|ip| ip.is_unspecified()),
            _ => return Err(format!("unknown flag {name:?}")),
        }
    }
    Ok(Box::new(move |one| {
        let has_flags = required.iter().all(|(flag, is_set)| one.flags.contains(flag) == *is_set);
        (has_flags && !required.is_empty()) || properties.iter().any(|has| has(one.address))
    }))
}

fn is_global_unicast(ip: IpAddr) -> bool {
    let is_local = ip.is_unspecified() || ip.is_loopback() || ranges::is_link_local(ip);
    !is_local && !ip.is_multicast() && ip != Ipv4Addr::BROADCAST
}

/// Returns the scope of a multicast address in IPv6's numbering (RFC 4291).
fn multicast_scope(ip: IpAddr) -> Option<u8> {
    match ip {
        IpAddr::V4(v4) => v4.octets().starts_with(&[224, 0, 0]).then_some(2),
        IpAddr::V6(v6) => v6.is_multicast().then_some(v6.octets()[1] & 0x0f),
    }
}

/// Implements `sort "default,-type,size"`. Addresses and sizes are compared only within a family.
pub(super) fn sort(
    clauses: &str,
    mut addresses: Vec<InterfaceAddress>,
) -> Result<Vec<InterfaceAddress>, String> {
    type Compare = fn(&InterfaceAddress, &InterfaceAddress) -> Ordering;
    let by_type: Compare = |a, b| a.address.is_ipv6().cmp(&b.address.is_ipv6());
    for clause in clauses.to_lowercase().split(',').map(str::trim).rev() {
        let name = clause.strip_prefix(['+', '-']).unwrap_or(clause);
        let compare: Compare = match name {
            "address" => |a, b| a.address.cmp(&b.address),
            "default" => |a, b| b.is_default.cmp(&a.is_default),
            "name" => |a, b| a.interface.cmp(&b.interface),
            "port" => |_, _| Ordering::Equal,
            "private" => |a, b| ranges::is_special(b.address).cmp(&ranges::is_special(a.address)),
            "size" => |a, b| a.prefix.cmp(&b.prefix),
            "type" => by_type,
            _ => {
                return Err(format!(
                    "unknown sort order {clause:?}: expected address, default, name, port, \
                     private, size or type"
                ));
            }
        };
        let (is_descending, is_per_family) =
            (clause.starts_with('-'), matches!(name, "address" | "size"));
        addresses.order_by(|a, b| {
            let family = if is_per_family { by_type(a, b) } else { Ordering::Equal };
            family.then_with(|| if is_descending { compare(b, a) } else { compare(a, b) })
        });
    }
    Ok(addresses)
}

/// Implements `unique`, which removes consecutive duplicates.
pub(super) fn unique(
    key: &str,
    mut addresses: Vec<InterfaceAddress>,
) -> Result<Vec<InterfaceAddress>, String> {
    match key.to_lowercase().as_str() {
        "address" => addresses.dedup_by_key(|one| block(one)),
        "name" => addresses.dedup_by(|a, b| a.interface == b.interface),
        _ => return Err(format!("invalid key {key:?}: expected address or name")),
    }
    Ok(addresses)
}

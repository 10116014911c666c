//! Detects the interfaces and addresses on which ports are published.

use std::collections::BTreeMap;
use std::fs;
use std::net::{IpAddr, Ipv6Addr};
use std::path::Path;

use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::SockaddrStorage;
use stead_network::floating;
use stead_sys::sort::Order as _;
use stead_template::data_source::InterfaceAddress;

use crate::config::HostNetwork;

/// An interface with its addresses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Interface {
    /// Interface name.
    pub name: String,
    /// MAC address, or empty if it has none.
    pub mac: String,
    /// Link speed in Mbit/s, or 1000 if unknown.
    pub speed: i64,
    /// Addresses, IPv4 first.
    pub addresses: Vec<Address>,
}

/// An address, and the host network it belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    /// IP address.
    pub ip: IpAddr,
    /// `default`, or the name of a configured host network.
    pub network: String,
    /// Ports that are never assigned to tasks.
    pub reserved_ports: String,
}

/// Returns the default interface, followed by the interfaces of named host networks.
pub(super) fn detect(configured: &str, networks: &BTreeMap<String, HostNetwork>) -> Vec<Interface> {
    let found = addresses_by_interface();
    let default = if configured.is_empty() { default_route() } else { Some(configured.to_owned()) };
    // Without a default route, fall back to loopback.
    let default =
        default.filter(|name| found.contains_key(name)).unwrap_or_else(|| "lo".to_owned());
    let mut interfaces: BTreeMap<String, Interface> = BTreeMap::new();
    for (name, ips) in &found {
        for ip in ips {
            let mut add = |network: &str, reserved_ports: &str| {
                let interface = interfaces.entry(name.clone()).or_insert_with(|| describe(name));
                interface.addresses.push(Address {
                    ip: *ip,
                    network: network.to_owned(),
                    reserved_ports: reserved_ports.to_owned(),
                });
            };
            for (network, config) in
                networks.iter().filter(|(_, config)| belongs(config, name, *ip))
            {
                add(network, &config.reserved_ports);
            }
            if *name == default {
                add("default", "");
            }
        }
    }
    let mut list: Vec<Interface> = interfaces.into_values().collect();
    list.order_by_key(|interface| interface.name != default);
    list
}

pub(super) fn addresses_by_interface() -> BTreeMap<String, Vec<IpAddr>> {
    let mut found: BTreeMap<String, Vec<IpAddr>> = BTreeMap::new();
    let Ok(addresses) = getifaddrs() else { return found };
    let short_lived = short_lived(&fs::read_to_string("/proc/net/if_inet6").unwrap_or_default());
    for address in addresses.filter(|it| it.interface_name != floating::LABEL) {
        // Link-local addresses need a zone, which makes them unusable in URLs.
        let usable = |ip: &IpAddr| !matches!(ip, IpAddr::V6(v6) if v6.is_unicast_link_local() || short_lived.contains(v6));
        if let Some(ip) = address.address.and_then(ip).filter(usable) {
            found.entry(address.interface_name).or_default().push(ip);
        }
    }
    for ips in found.values_mut() {
        ips.order_by_key(IpAddr::is_ipv6);
    }
    found
}

/// Returns the temporary (RFC 8981) and deprecated IPv6 addresses, which must not be advertised.
/// `table` is `/proc/net/if_inet6`: address, link, prefix, scope, flags and name.
fn short_lived(table: &str) -> Vec<Ipv6Addr> {
    const TEMPORARY: u32 = 0x01;
    const DEPRECATED: u32 = 0x20;
    let one = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let flags = u32::from_str_radix(fields.get(4)?, 16).ok()?;
        let address = u128::from_str_radix(fields.first()?, 16).ok()?;
        (flags & (TEMPORARY | DEPRECATED) != 0).then(|| Ipv6Addr::from_bits(address))
    };
    table.lines().filter_map(one).collect()
}

/// Returns every address of the host with its interface, for template functions.
pub fn addresses() -> Vec<InterfaceAddress> {
    let default = default_route();
    let Ok(found) = getifaddrs() else { return Vec::new() };
    let one = |found: nix::ifaddrs::InterfaceAddress| {
        let (address, mask) = (ip(found.address?)?, found.netmask.and_then(ip));
        let ones = match mask {
            Some(IpAddr::V4(mask)) => mask.to_bits().count_ones(),
            Some(IpAddr::V6(mask)) => mask.to_bits().count_ones(),
            None => 0,
        };
        let is_bridge =
            Path::new("/sys/class/net").join(&found.interface_name).join("bridge").exists();
        let flags = [
            (InterfaceFlags::IFF_UP, "up"),
            (InterfaceFlags::IFF_BROADCAST, "broadcast"),
            (InterfaceFlags::IFF_LOOPBACK, "loopback"),
            (InterfaceFlags::IFF_POINTOPOINT, "pointToPoint"),
            (InterfaceFlags::IFF_MULTICAST, "multicast"),
        ];
        Some(InterfaceAddress {
            is_default: default.as_ref() == Some(&found.interface_name),
            interface: found.interface_name,
            address,
            prefix: u8::try_from(ones).unwrap_or_default(),
            flags: flags
                .into_iter()
                .filter(|(flag, _)| found.flags.contains(*flag))
                .map(|(_, name)| name)
                .chain(is_bridge.then_some("bridge"))
                .collect(),
        })
    };
    found.filter(|it| it.interface_name != floating::LABEL).filter_map(one).collect()
}

fn ip(address: SockaddrStorage) -> Option<IpAddr> {
    let v4 = address.as_sockaddr_in().map(|v4| IpAddr::V4(v4.ip()));
    v4.or_else(|| address.as_sockaddr_in6().map(|v6| IpAddr::V6(v6.ip())))
}

/// Returns the interface of the default route with the lowest metric.
pub(crate) fn default_route() -> Option<String> {
    let v4 = fs::read_to_string("/proc/net/route").unwrap_or_default();
    let route = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let (name, destination, metric) = (fields.first()?, fields.get(1)?, fields.get(6)?);
        (*destination == "00000000")
            .then(|| (metric.parse::<u64>().unwrap_or(0), (*name).to_owned()))
    };
    if let Some((_, name)) = v4.lines().skip(1).filter_map(route).min() {
        return Some(name);
    }
    let v6 = fs::read_to_string("/proc/net/ipv6_route").unwrap_or_default();
    let zeros = "0".repeat(32);
    v6.lines().find_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let is_default = fields.first() == Some(&zeros.as_str()) && fields.get(1) == Some(&"00");
        let name = *fields.last()?;
        (is_default && name != "lo").then(|| name.to_owned())
    })
}

pub(super) fn belongs(network: &HostNetwork, interface: &str, ip: IpAddr) -> bool {
    let by_name = network.interface.is_empty() || network.interface == interface;
    let by_range =
        network.cidr.is_empty() || network.cidr.split(',').any(|cidr| contains(cidr.trim(), ip));
    by_name && by_range && !(network.interface.is_empty() && network.cidr.is_empty())
}

/// Returns whether `ip` is in `cidr`, such as `10.0.0.0/8`.
fn contains(cidr: &str, ip: IpAddr) -> bool {
    let Some((base, bits)) = cidr.split_once('/') else { return false };
    let (Ok(base), Ok(bits)) = (base.parse::<IpAddr>(), bits.parse::<u32>()) else { return false };
    match (base, ip) {
        (IpAddr::V4(base), IpAddr::V4(ip)) if bits <= 32 => {
            let mask = u32::MAX.checked_shl(32 - bits).unwrap_or(0);
            base.to_bits() & mask == ip.to_bits() & mask
        }
        (IpAddr::V6(base), IpAddr::V6(ip)) if bits <= 128 => {
            let mask = u128::MAX.checked_shl(128 - bits).unwrap_or(0);
            base.to_bits() & mask == ip.to_bits() & mask
        }
        (_, _) => false,
    }
}

fn describe(name: &str) -> Interface {
    let read = |file: &str| {
        fs::read_to_string(format!("/sys/class/net/{name}/{file}")).unwrap_or_default()
    };
    let mac = read("address").trim().to_owned();
    Interface {
        name: name.to_owned(),
        mac: if mac == "00:00:00:00:00:00" { String::new() } else { mac },
        speed: read("speed").trim().parse().ok().filter(|speed| *speed > 0).unwrap_or(1000),
        addresses: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_can_be_the_default_interface() {
        let list = detect("lo", &BTreeMap::new());
        let first = list.first().unwrap();
        assert_eq!(first.name, "lo");
        assert!(first.addresses.iter().any(|a| a.ip.is_loopback() && a.network == "default"));
    }

    #[test]
    fn host_network_selects_addresses_by_cidr() {
        let networks = BTreeMap::from([(
            "private".to_owned(),
            HostNetwork { cidr: "127.0.0.0/8".to_owned(), ..HostNetwork::default() },
        )]);
        let list = detect("", &networks);
        let named = list.iter().flat_map(|i| &i.addresses).filter(|a| a.network == "private");
        assert!(named.count() >= 1);
        assert!(contains("10.0.0.0/8", "10.9.9.9".parse().unwrap()));
        assert!(!contains("10.0.0.0/8", "11.0.0.1".parse().unwrap()));
        assert!(
            contains("::/0", "::1".parse().unwrap())
                && !contains("nonsense", "::1".parse().unwrap())
        );
    }
}

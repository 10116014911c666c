//! The host's links with their addresses, classified as private or public.
//! Pure: no I/O, clock or randomness.

use std::net::IpAddr;

use stead_model::exposure::{is_private, is_public};

/// Kind of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkKind {
    /// The loopback link.
    Loopback,
    /// A bridge, which usually leads to containers or virtual machines.
    Bridge,
    /// A VPN link.
    Tunnel,
    /// Any other link.
    Other,
}

/// An address of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HostLinkAddress {
    /// The address.
    pub ip: IpAddr,
    /// Prefix length of its subnet.
    pub prefix: u8,
    /// Whether it is a temporary IPv6 address (RFC 8981), on which no port is published.
    pub is_temporary: bool,
}

/// A link that has a private or public address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostLink {
    /// Link name.
    pub name: String,
    /// Kind of the link.
    pub kind: LinkKind,
    /// Its private and public addresses.
    pub addresses: Vec<HostLinkAddress>,
}

impl HostLink {
    /// Returns whether the link's neighbours are trusted: it has no public address, or it is a LAN
    /// with an RFC 1918 address whose only public addresses are IPv6. A provider's link with public
    /// IPv6 and carrier-grade NAT for IPv4 is not private.
    pub fn is_private(&self) -> bool {
        let all = || self.addresses.iter().map(|address| address.ip);
        let is_lan = all().any(|ip| matches!(ip, IpAddr::V4(v4) if v4.is_private()));
        all().any(is_private) && !all().any(|ip| is_public(ip) && (ip.is_ipv4() || !is_lan))
    }

    /// Returns whether the link has the name that CNI's `ptp` plugin gives to the host's end.
    pub fn is_container_veth(&self) -> bool {
        let suffix = self.name.strip_prefix("veth").unwrap_or_default();
        suffix.len() == 8 && suffix.bytes().all(|byte| byte.is_ascii_hexdigit())
    }

    /// Returns whether `ip` is an address of the link.
    pub fn has(&self, ip: IpAddr) -> bool {
        self.addresses.iter().any(|address| address.ip == ip)
    }

    /// Returns the addresses that are not temporary.
    pub fn stable_addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.addresses.iter().filter(|address| !address.is_temporary).map(|address| address.ip)
    }

    /// Builds a link from addresses in CIDR notation.
    #[cfg(test)]
    pub(crate) fn example(name: &str, addresses: &[&str]) -> Self {
        let address = |text: &&str| {
            let (ip, prefix) = text.split_once('/').unwrap();
            let (ip, prefix) = (ip.parse().unwrap(), prefix.parse().unwrap());
            HostLinkAddress { ip, prefix, is_temporary: false }
        };
        let addresses = addresses.iter().map(address).collect();
        Self { name: name.to_owned(), kind: LinkKind::Other, addresses }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_are_classified_by_their_addresses() {
        let is_private = |addresses: &[&str]| HostLink::example("eth0", addresses).is_private();
        assert!(is_private(&["10.0.0.2/32"]));
        assert!(is_private(&["100.64.0.2/32", "fd7a::2/128"]));
        assert!(is_private(&["192.168.1.2/24", "2001:db8::2/64"]));
        assert!(!is_private(&["203.0.113.2/32"]));
        assert!(!is_private(&["203.0.113.2/20", "10.19.0.5/16"]));
        assert!(!is_private(&["100.65.0.2/32", "2001:db8::2/64"]));
        assert!(!is_private(&[]));
    }
}

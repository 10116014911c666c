//! Detects a host that has IPv6 but no IPv4, as some providers sell them.

use std::io::ErrorKind;
use std::net::{ToSocketAddrs as _, UdpSocket};

/// The consequence for such a host.
pub const NO_IPV4: &str =
    "this host has no IPv4 route, and servers such as ghcr.io and github.com have no IPv6";
/// The remedy for [`NO_IPV4`].
pub const NO_IPV4_HINT: &str = "add an IPv4 address, or use the DNS servers of a NAT64 service";

/// Whether only IPv6 has a default route, in any routing table. Sends no packet.
pub fn is_ipv6_only() -> bool {
    // The addresses are reserved for documentation, so only a default route leads there.
    let route = |any: &str, remote: &str| UdpSocket::bind((any, 0))?.connect((remote, 9));
    route("0.0.0.0", "203.0.113.1").is_err_and(|it| it.kind() == ErrorKind::NetworkUnreachable)
        && route("::", "2001:db8:ffff::1").is_ok()
}

/// Whether the resolver maps IPv4 servers to IPv6 addresses (RFC 7050). Blocks for the lookup.
pub fn has_nat64() -> bool {
    ("ipv4only.arpa", 0).to_socket_addrs().is_ok_and(|mut all| all.any(|it| it.is_ipv6()))
}

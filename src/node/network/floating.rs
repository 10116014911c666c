//! Addresses that a provider routes to one of several hosts.
//!
//! Each host has them on `lo`, where a network manager leaves them alone. The kernel accepts packets
//! for them on any link, and never selects them as the source of a connection to another host.

use std::io;
use std::net::IpAddr;

use crate::link::RouteSocket;

/// Label of a floating IPv4 address. It keeps the address out of the host's networks, where it would
/// make the ports of `lo` public. An IPv6 address stays out because it is deprecated.
pub const LABEL: &str = "lo:stead";

/// Adds the `wanted` addresses that are missing, and removes the other ones among `earlier`. Blocks.
pub fn hold(wanted: &[IpAddr], earlier: &[IpAddr]) -> io::Result<()> {
    let mut socket = RouteSocket::open()?;
    for address in earlier.iter().filter(|address| !wanted.contains(address)) {
        socket.delete_floating(*address)?;
    }
    let present: Vec<IpAddr> = socket.addresses()?.iter().map(|it| it.address).collect();
    let mut missing = wanted.iter().filter(|address| !present.contains(address));
    missing.try_for_each(|address| socket.add_floating(*address))
}

/// Returns the addresses of the host that are fit for a DNS record. Blocks.
pub fn stable_addresses() -> io::Result<Vec<IpAddr>> {
    RouteSocket::open()?.stable_addresses()
}

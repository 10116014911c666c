//! Determines whether an API caller is on this host.

use std::net::IpAddr;

use nix::sys::socket::SockaddrStorage;

fn ip(address: Option<&SockaddrStorage>) -> Option<IpAddr> {
    let address = address?;
    let v4 = address.as_sockaddr_in().map(|v4| IpAddr::from(v4.ip()));
    v4.or_else(|| address.as_sockaddr_in6().map(|v6| IpAddr::from(v6.ip())))
}

fn is_in_subnet(peer: IpAddr, address: IpAddr, mask: IpAddr) -> bool {
    match (peer, address, mask) {
        (IpAddr::V4(peer), IpAddr::V4(own), IpAddr::V4(mask)) => peer & mask == own & mask,
        // Every interface has the link-local subnet.
        (IpAddr::V6(peer), IpAddr::V6(own), IpAddr::V6(mask)) => {
            !own.is_unicast_link_local() && peer & mask == own & mask
        }
        _ => false,
    }
}

/// Returns the addresses of this host's interfaces.
pub fn host_addresses() -> Vec<IpAddr> {
    let interfaces = nix::ifaddrs::getifaddrs().into_iter().flatten();
    interfaces.filter_map(|interface| ip(interface.address.as_ref())).collect()
}

/// Whether `peer` is an address of this host, or of a task on the interface `bridge`. Another host
/// cannot complete a TCP handshake from such an address.
pub fn is_local(peer: IpAddr, bridge: Option<&str>) -> bool {
    nix::ifaddrs::getifaddrs().into_iter().flatten().any(|interface| {
        let Some((address, mask)) =
            ip(interface.address.as_ref()).zip(ip(interface.netmask.as_ref()))
        else {
            return false;
        };
        let is_bridge = Some(interface.interface_name.as_str()) == bridge;
        address == peer || (is_bridge && is_in_subnet(peer, address, mask))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_subnet_of_the_bridge_is_local() {
        let is_local = |peer: &str, bridge| is_local(peer.parse().unwrap(), bridge);
        assert!(is_local("127.0.0.1", None));
        assert!(is_local("127.9.9.9", Some("lo")) && !is_local("127.9.9.9", Some("stead0")));
        assert!(!is_local("203.0.113.9", Some("lo")));
    }
}

//! Creates the link, and derives its MTU and routes from the host's addresses and routes. Every call
//! blocks.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use ipnet::IpNet;
use stead_network::mesh::device::path_to;
use stead_network::mesh::{Destination, Kind, MeshLink, Prefix, Routing, Topology, has_ipv6};

use crate::config::{Backend, Peer, TunnelConfig};
use crate::device::{link_mtu, payload_mtu};

const ETHERNET_MTU: u32 = 1500;
const DISCARD_PORT: u16 = 9;

pub(crate) fn backend(link: MeshLink) -> Backend {
    match link.kind {
        Kind::Wireguard => Backend::Kernel,
        Kind::Tun => Backend::Userspace,
    }
}

/// Returns the existing link if it suits `wanted`, and otherwise creates one.
pub(crate) fn ensure_link(routing: &mut Routing, wanted: Option<Backend>) -> io::Result<MeshLink> {
    let suits = |link: &MeshLink| wanted.is_none_or(|wanted| wanted == backend(*link));
    if let Some(link) = routing.link()?.filter(suits) {
        return Ok(link);
    }
    routing.distrust_table();
    match wanted {
        Some(Backend::Kernel) => routing.create_link(Kind::Wireguard),
        Some(Backend::Userspace) => routing.create_link(Kind::Tun),
        None => routing.create_link(Kind::Wireguard).or_else(|error| {
            tracing::info!(%error, "mesh: the kernel has no WireGuard; using a process instead");
            routing.create_link(Kind::Tun)
        }),
    }
}

/// Builds the inputs of the routing. `endpoints` are those in use, one for each peer.
pub(crate) fn topology(
    routing: &mut Routing,
    config: &TunnelConfig,
    bridge: String,
    endpoints: &[Option<SocketAddr>],
) -> io::Result<Topology> {
    let (local, with_v6) = (routing.local_addresses()?, has_ipv6());
    let has_family =
        |address: IpAddr| config.addresses.iter().any(|own| same_family(*own, address));
    let is_usable = |address: IpAddr| address.is_ipv4() || with_v6;
    let (mut peer_hosts, mut peer_subnets) = (Vec::new(), Vec::new());
    for peer in &config.peers {
        let hosts = peer.addresses.iter().filter(|ip| is_usable(**ip) && has_family(**ip));
        for address in hosts.filter(|address| !local.contains(address)) {
            let source = source(config, &local, Some(*address), *address);
            peer_hosts.push(Destination { prefix: (*address).into(), source });
        }
        for subnet in peer.subnets.iter().filter(|subnet| is_usable(subnet.addr())) {
            // Routing it would cut this host off from one of its own networks.
            if let Some(address) = local.iter().find(|address| subnet.contains(*address)) {
                tracing::debug!(%subnet, %address, "mesh: a peer's subnet contains a local address");
                continue;
            }
            let via = peer.addresses.iter().copied().find(|ip| same_family(*ip, subnet.addr()));
            let source = source(config, &local, via, subnet.addr());
            peer_subnets.push(Destination { prefix: prefix(subnet), source });
        }
    }
    let carries_ipv6 = peer_hosts.iter().chain(&peer_subnets).any(|to| to.prefix.network.is_ipv6());
    let mtu = config.mtu.unwrap_or_else(|| derive_mtu(routing, config.port, endpoints));
    Ok(Topology {
        bridge,
        mtu: link_mtu(mtu, carries_ipv6),
        port: config.port,
        bypass_ports: config.bypass_ports.clone(),
        addresses: config.addresses.clone(),
        subnets: config.subnets.iter().map(prefix).collect(),
        peer_hosts,
        peer_subnets,
    })
}

fn prefix(net: &IpNet) -> Prefix {
    Prefix { network: net.network(), length: net.prefix_len() }
}

fn same_family(one: IpAddr, other: IpAddr) -> bool {
    one.is_ipv4() == other.is_ipv4()
}

/// Selects the source address for `destination`. It prefers the one that packets to the peer's
/// address `via` have outside the tunnel.
fn source(
    config: &TunnelConfig,
    local: &[IpAddr],
    via: Option<IpAddr>,
    destination: IpAddr,
) -> Option<IpAddr> {
    // Datagrams to the tunnel's own port bypass it.
    let outside = via.and_then(|via| path_to((via, config.port).into()).ok());
    let outside = outside.map(|path| path.source).filter(|own| config.addresses.contains(own));
    let mut present = config.addresses.iter().copied().filter(|own| local.contains(own));
    outside.or_else(|| present.find(|own| same_family(*own, destination)))
}

/// Returns the MTU of the narrowest path. A peer without a known path gets the default route's.
fn derive_mtu(routing: &mut Routing, port: u16, endpoints: &[Option<SocketAddr>]) -> u32 {
    let known = |endpoint: &Option<SocketAddr>| {
        let address = endpoint.as_ref()?.ip();
        Some(payload_mtu(path_to((address, port).into()).ok()?.mtu, address.is_ipv6()))
    };
    let paths: Vec<Option<u32>> = endpoints.iter().map(known).collect();
    let default = (paths.is_empty() || paths.contains(&None))
        .then(|| payload_mtu(routing.default_mtu().ok().flatten().unwrap_or(ETHERNET_MTU), true));
    paths.into_iter().flatten().chain(default).min().unwrap_or(ETHERNET_MTU)
}

/// Sends each peer an empty datagram through the tunnel. Unlike a keepalive, data that gets no
/// response starts a new handshake after 15 s, which is how a node behind NAT finds a rebooted peer.
pub(crate) fn probe(peers: &[Peer], topology: &Topology) {
    for peer in peers {
        let mut routed = topology.peer_hosts.iter().map(|to| to.prefix.network);
        let Some(address) = routed.find(|address| peer.addresses.contains(address)) else {
            continue;
        };
        let any: IpAddr = match address {
            IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        // The status shows a peer that cannot be reached.
        drop(UdpSocket::bind((any, 0)).and_then(|from| from.send_to(&[], (address, DISCARD_PORT))));
    }
}

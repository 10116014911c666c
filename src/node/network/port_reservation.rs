//! Reserves published ports by binding a socket per port and address, so that no other program
//! binds them by mistake and `ss` lists them.
//!
//! DNAT happens before the socket lookup, so these sockets normally receive nothing. There are two
//! exceptions: traffic to `[::1]`, which the kernel cannot redirect, and all traffic while another
//! firewall drops forwarded packets. [`proxy`](super::proxy) relays that traffic.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::IpFreebind;
use socket2::{Domain, Socket, Type};

use super::types::{BindScope, NetworkPlan, PlannedPort, Protocol};

/// Listen backlog of the proxy.
const BACKLOG: i32 = 128;

/// Failure to bind a port.
#[derive(Debug)]
pub(crate) struct BindError {
    pub(crate) port: PlannedPort,
    pub(crate) protocol: Protocol,
    pub(crate) address: IpAddr,
    pub(crate) source: io::Error,
}

/// A bound socket and the port that its traffic is proxied to.
#[derive(Debug)]
pub(crate) struct ReservedPort {
    pub(crate) socket: Socket,
    pub(crate) protocol: Protocol,
    /// Port inside the namespace.
    pub(crate) to: u16,
}

/// Binds all ports of `plan`, or none on failure. `with_v6` is whether the host has IPv6.
pub(crate) fn bind_all(plan: &NetworkPlan, with_v6: bool) -> Result<Vec<ReservedPort>, BindError> {
    let mut reserved = Vec::new();
    for port in &plan.ports {
        for protocol in port.protocols.each() {
            for address in addresses(&port.scope, with_v6) {
                let socket = bind(*protocol, address, port.host_port).map_err(|source| {
                    BindError { port: port.clone(), protocol: *protocol, address, source }
                })?;
                reserved.push(ReservedPort { socket, protocol: *protocol, to: port.to });
            }
        }
    }
    Ok(reserved)
}

/// Returns the addresses to bind. One socket on `::` covers both families.
fn addresses(scope: &BindScope, with_v6: bool) -> Vec<IpAddr> {
    match scope {
        BindScope::Every if with_v6 => vec![Ipv6Addr::UNSPECIFIED.into()],
        BindScope::Every => vec![Ipv4Addr::UNSPECIFIED.into()],
        BindScope::At(addresses) => {
            addresses.iter().copied().filter(|a| with_v6 || a.is_ipv4()).collect()
        }
    }
}

fn bind(protocol: Protocol, address: IpAddr, port: u16) -> io::Result<Socket> {
    let address = SocketAddr::new(address, port);
    let kind = match protocol {
        Protocol::Tcp => Type::STREAM,
        Protocol::Udp => Type::DGRAM,
    };
    let socket = Socket::new(Domain::for_address(address), kind, None)?;
    if address.is_ipv6() {
        socket.set_only_v6(!address.ip().is_unspecified())?;
    }
    // The address may be assigned later, when the link comes up or a DHCP lease arrives.
    setsockopt(&socket, IpFreebind, &true)?;
    match protocol {
        Protocol::Tcp => {
            // Allow binding while a previous listener's connections are in `TIME_WAIT`.
            socket.set_reuse_address(true)?;
            socket.bind(&address.into())?;
            socket.listen(BACKLOG)?;
        }
        Protocol::Udp => socket.bind(&address.into())?,
    }
    socket.set_nonblocking(true)?;
    Ok(socket)
}

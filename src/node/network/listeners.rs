//! Lists the listening sockets of a network namespace, through `sock_diag(7)`.

use std::fs::File;
use std::io;
use std::net::{IpAddr, SocketAddr};

use nix::sys::socket::SockProtocol;

use super::netns;
use super::nfnetlink::Netlink;
use super::nfnetlink::wire::{Attributes, Message};
use super::types::Protocol;

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const INET: u8 = 2;
const INET6: u8 = 10;
/// IP protocol number and listening state: `TCP_LISTEN`, and `TCP_CLOSE` for unconnected UDP.
const LISTENING: [(Protocol, u8, u32); 2] = [(Protocol::Tcp, 6, 10), (Protocol::Udp, 17, 7)];

/// Returns the protocol and local address of each socket. An IPv6 socket that is bound to a mapped
/// address counts as IPv4.
pub(crate) fn of(namespace: File) -> io::Result<Vec<(Protocol, SocketAddr)>> {
    let mut netlink =
        netns::inside(namespace, || Netlink::open_for(SockProtocol::NetlinkSockDiag))?;
    let mut found = Vec::new();
    for (protocol, number, state) in LISTENING {
        for family in [INET, INET6] {
            // `struct inet_diag_req_v2` with an empty socket ID.
            let mut request = [0; 56];
            request[..2].copy_from_slice(&[family, number]);
            request[4..8].copy_from_slice(&(1_u32 << state).to_ne_bytes());
            let request = Message::new(SOCK_DIAG_BY_FAMILY, 0, &request, &Attributes::default());
            let dumped = netlink.dump(request, |reply| {
                found.extend(local_address(reply.body).map(|address| (protocol, address)));
            });
            // `udp_diag` is a separate kernel module, and TCP is useful without it.
            if protocol == Protocol::Tcp {
                dumped?;
            }
        }
    }
    Ok(found)
}

/// Reads the source of a `struct inet_diag_msg`.
fn local_address(message: &[u8]) -> Option<SocketAddr> {
    let port = u16::from_be_bytes(*message.get(4..)?.first_chunk()?);
    let source = message.get(8..)?;
    let address = match *message.first()? {
        INET => IpAddr::from(*source.first_chunk::<4>()?),
        _ => IpAddr::from(*source.first_chunk::<16>()?).to_canonical(),
    };
    Some(SocketAddr::new(address, port))
}

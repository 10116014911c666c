//! A TCP listener for this host, its tasks and its private networks.
//!
//! The socket is bound to all addresses, because the bridge and VPN interfaces come and go, and
//! because tasks must reach it at the node's advertised address even if that is public. Two checks
//! keep it private. A socket filter drops packets from public addresses, so that the port does not
//! appear open to the internet. Other unwanted connections are reset before a byte is read.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use nix::libc::linger;
use nix::sys::socket::{setsockopt, sockopt};
use socket2::{SockFilter, SockRef};
use stead_http::Listener;
use stead_model::exposure::is_private;
use stead_network::ipam::Subnet4;
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use super::local_peer;

// Classic BPF, from linux/filter.h.
const LOAD_WORD: u16 = 0x20;
const LOAD_BYTE: u16 = 0x30;
const AND: u16 = 0x54;
const JUMP_IF_EQUAL: u16 = 0x15;
const RETURN: u16 = 0x06;
const NETWORK_HEADER: u32 = libc::SKF_NET_OFF.cast_unsigned();
const LINK_TYPE: u32 = (libc::SKF_AD_OFF + libc::SKF_AD_HATYPE).cast_unsigned();

/// The ranges of [`is_private`].
const PRIVATE_V4: [(Ipv4Addr, Ipv4Addr); 4] = [
    (Ipv4Addr::new(10, 0, 0, 0), Ipv4Addr::new(255, 0, 0, 0)),
    (Ipv4Addr::new(100, 64, 0, 0), Ipv4Addr::new(255, 192, 0, 0)),
    (Ipv4Addr::new(172, 16, 0, 0), Ipv4Addr::new(255, 240, 0, 0)),
    (Ipv4Addr::new(192, 168, 0, 0), Ipv4Addr::new(255, 255, 0, 0)),
];

pub(super) struct PrivateSocket {
    socket: TcpListener,
    /// Name of the tasks' bridge.
    bridge: Option<String>,
}

impl PrivateSocket {
    /// Binds both address families, or only IPv4 on a host without IPv6. `bridge` is the name and
    /// the configured subnet of the tasks' bridge.
    pub(super) fn bind(port: u16, bridge: Option<(&str, Subnet4)>) -> io::Result<Self> {
        let (socket, any) = match TcpSocket::new_v6() {
            Ok(socket) => {
                setsockopt(&socket, sockopt::Ipv6V6Only, &false)?;
                (socket, IpAddr::from(Ipv6Addr::UNSPECIFIED))
            }
            Err(_) => (TcpSocket::new_v4()?, IpAddr::from(Ipv4Addr::UNSPECIFIED)),
        };
        let filter = source_filter(bridge.map(|(_, subnet)| subnet));
        if let Err(error) = SockRef::from(&socket).attach_filter(&filter) {
            tracing::warn!(%error, port, "failed to attach a socket filter; public peers get a reset");
        }
        socket.set_reuseaddr(true)?;
        socket.bind((any, port).into())?;
        Ok(Self { socket: socket.listen(1024)?, bridge: bridge.map(|(name, _)| name.to_owned()) })
    }

    /// Accepts the next connection from an admitted peer. Cancel-safe.
    pub(super) async fn accept(&self) -> io::Result<TcpStream> {
        let is_admitted = |(peer, own): (IpAddr, IpAddr)| {
            peer.is_loopback()
                || (is_private(peer) && is_private(own))
                || local_peer::is_local(peer, self.bridge.as_deref())
        };
        loop {
            let stream = Listener::next(&self.socket).await?;
            if addresses(&stream).is_some_and(is_admitted) {
                return Ok(stream);
            }
            // A reset leaves no socket behind. If this fails, the connection closes normally.
            let reset = linger { l_onoff: 1, l_linger: 0 };
            setsockopt(&stream, sockopt::Linger, &reset).unwrap_or_default();
        }
    }
}

/// Returns the peer's address and this host's.
pub(super) fn addresses(stream: &TcpStream) -> Option<(IpAddr, IpAddr)> {
    let (peer, own) = (stream.peer_addr().ok()?, stream.local_addr().ok()?);
    Some((peer.ip().to_canonical(), own.ip().to_canonical()))
}

/// Returns a program that accepts packets from this host, from private addresses and from `bridge`.
fn source_filter(bridge: Option<Subnet4>) -> Vec<SockFilter> {
    let statement = |code, value| SockFilter::new(code, 0, 0, value);
    // Loads a field, and returns `verdict` if its masked value matches.
    let rule = |load, offset, mask, value, verdict| {
        let skip_unless_equal = SockFilter::new(JUMP_IF_EQUAL, 0, 1, value);
        [
            statement(load, offset),
            statement(AND, mask),
            skip_unless_equal,
            statement(RETURN, verdict),
        ]
    };
    let mut program =
        Vec::from(rule(LOAD_WORD, LINK_TYPE, u32::MAX, libc::ARPHRD_LOOPBACK.into(), u32::MAX));
    // IPv6: accept fc00::/7 and drop the rest. IPv4 skips these five instructions.
    program.extend([statement(LOAD_BYTE, NETWORK_HEADER), statement(AND, 0xf0)]);
    program.push(SockFilter::new(JUMP_IF_EQUAL, 0, 5, 0x60));
    program.extend(rule(LOAD_BYTE, NETWORK_HEADER + 8, 0xfe, 0xfc, u32::MAX));
    program.push(statement(RETURN, 0));
    let bridge = bridge.map(|subnet| (subnet.network(), subnet.mask()));
    for (network, mask) in PRIVATE_V4.into_iter().chain(bridge) {
        let (network, mask) = (network.to_bits(), mask.to_bits());
        program.extend(rule(LOAD_WORD, NETWORK_HEADER + 12, mask, network, u32::MAX));
    }
    program.push(statement(RETURN, 0));
    program
}

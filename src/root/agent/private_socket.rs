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
use stead_http::Listener;
use stead_model::exposure::is_private;
use stead_network::ipam::Subnet4;
use stead_network::local_peer;
use stead_network::private_filter;
use tokio::net::{TcpListener, TcpSocket, TcpStream};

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
        if let Err(error) = private_filter::attach(&socket, bridge.map(|(_, subnet)| subnet)) {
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

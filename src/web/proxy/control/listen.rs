//! Binds the address of an entry point.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::socket::{setsockopt, sockopt};
use socket2::{Domain, Socket, TcpKeepalive, Type};

/// The kernel reduces this to `net.core.somaxconn`.
const BACKLOG: i32 = 4096;
/// Finds clients that vanished from a connection that has no idle timeout, such as a WebSocket.
const KEEPALIVE_TIME: Duration = Duration::from_mins(1);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// All clients of a UDP port share its buffers.
const UDP_BUFFER_BYTES: usize = 4 << 20;

/// Binds `address`. `[::]` falls back to IPv4 on a kernel without IPv6.
pub(super) fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    with_fallback(address, tcp)
}

/// Like [`bind`], for UDP.
pub(super) fn bind_udp(address: SocketAddr) -> io::Result<UdpSocket> {
    with_fallback(address, udp)
}

fn with_fallback<T>(
    address: SocketAddr,
    bind_exactly: fn(SocketAddr) -> io::Result<T>,
) -> io::Result<T> {
    match bind_exactly(address) {
        Err(error)
            if address.ip().is_unspecified()
                && error.raw_os_error() == Some(Errno::EAFNOSUPPORT as i32) =>
        {
            bind_exactly((Ipv4Addr::UNSPECIFIED, address.port()).into())
        }
        bound => bound,
    }
}

fn socket(address: SocketAddr, kind: Type) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), kind.nonblocking(), None)?;
    // An address such as Tailscale's may appear later.
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
        socket.set_freebind_v6(true)?;
    } else {
        socket.set_freebind_v4(true)?;
    }
    Ok(socket)
}

/// `SO_REUSEADDR` would let the socket take another program's datagrams.
fn udp(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = socket(address, Type::DGRAM)?;
    // Only root can exceed the host's limit.
    setsockopt(&socket, sockopt::RcvBufForce, &UDP_BUFFER_BYTES)
        .or_else(|_| socket.set_recv_buffer_size(UDP_BUFFER_BYTES))?;
    setsockopt(&socket, sockopt::SndBufForce, &UDP_BUFFER_BYTES)
        .or_else(|_| socket.set_send_buffer_size(UDP_BUFFER_BYTES))?;
    socket.bind(&address.into())?;
    Ok(socket.into())
}

fn tcp(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = socket(address, Type::STREAM)?;
    socket.set_reuse_address(true)?;
    // Accepted connections inherit these options.
    socket.set_tcp_nodelay(true)?;
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_TIME).with_interval(KEEPALIVE_INTERVAL);
    socket.set_tcp_keepalive(&keepalive)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

//! Opens the sockets of a resolver inside an allocation's namespace. All are non-blocking.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::PathBuf;

use socket2::{Domain, Socket, Type};

use super::RESOLVER;
use crate::cni::namespace::inside;
use crate::dns;
use crate::rules::{Family, ProbeTarget};

/// Port of the listeners. Port 53 stays free for the containers.
pub(crate) const PORT: u16 = 4653;
const BACKLOG: i32 = 64;

/// Binds the sockets that receive the queries to [`RESOLVER`]. An agent and the interim process
/// can have them at once.
pub async fn listen(netns: PathBuf) -> io::Result<(UdpSocket, TcpListener)> {
    inside(netns, || {
        let bind = |kind: Type| {
            let socket = Socket::new(Domain::IPV4, kind.nonblocking(), None)?;
            socket.set_reuse_port(true)?;
            socket.bind(&SocketAddr::from((RESOLVER, PORT)).into()).map(|()| socket)
        };
        let tcp = bind(Type::STREAM)?;
        tcp.listen(BACKLOG)?;
        Ok((bind(Type::DGRAM)?.into(), tcp.into()))
    })
    .await
}

/// Binds a UDP socket to a free port of `address`.
pub async fn udp(netns: PathBuf, address: IpAddr) -> io::Result<tokio::net::UdpSocket> {
    let socket = inside(netns, move || UdpSocket::bind((address, 0))).await?;
    socket.set_nonblocking(true)?;
    tokio::net::UdpSocket::from_std(socket)
}

/// Returns the source address of the namespace's route to the internet. Sends nothing.
pub async fn outbound_address(netns: PathBuf) -> io::Result<IpAddr> {
    let socket = udp(netns, Ipv4Addr::UNSPECIFIED.into()).await?;
    socket.connect((ProbeTarget::of(Family::V4).address, dns::PORT)).await?;
    Ok(socket.local_addr()?.ip())
}

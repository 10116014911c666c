//! A UDP listener that records each datagram's destination address and replies from it. Clients
//! drop replies from any other address.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4, SocketAddrV6};
use std::os::fd::AsRawFd as _;

use nix::sys::socket::sockopt::{Ipv4PacketInfo, Ipv6RecvPacketInfo};
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrIn, SockaddrIn6, recvmsg, sendmsg,
    setsockopt,
};
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// Source of a datagram, and the host address it was sent to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct DatagramAddrs {
    pub client: SocketAddr,
    pub local: IpAddr,
    /// The index of the interface that received it.
    pub interface: u32,
}

/// A UDP socket with packet info enabled. An IPv6 socket reports IPv4 addresses in mapped form.
#[derive(Debug)]
pub struct UdpListener {
    socket: UdpSocket,
    is_v6: bool,
}

impl UdpListener {
    pub fn new(socket: std::net::UdpSocket) -> io::Result<Self> {
        let is_v6 = socket.local_addr()?.is_ipv6();
        if is_v6 {
            setsockopt(&socket, Ipv6RecvPacketInfo, &true)?;
        } else {
            setsockopt(&socket, Ipv4PacketInfo, &true)?;
        }
        Ok(Self { socket: UdpSocket::from_std(socket)?, is_v6 })
    }

    pub async fn readable(&self) -> io::Result<()> {
        self.socket.readable().await
    }

    /// Receives a datagram without waiting.
    pub fn try_receive(&self, buffer: &mut [u8]) -> io::Result<(usize, DatagramAddrs)> {
        self.socket.try_io(Interest::READABLE, || {
            if self.is_v6 { self.receive_v6(buffer) } else { self.receive_v4(buffer) }
        })
    }

    /// Sends a reply without waiting. Fails if the socket is not writable.
    pub fn reply(&self, datagram: &[u8], addrs: &DatagramAddrs) -> io::Result<()> {
        self.socket.try_io(Interest::WRITABLE, || {
            let fd = self.socket.as_raw_fd();
            let data = [IoSlice::new(datagram)];
            let flags = MsgFlags::empty();
            match (addrs.client, addrs.local) {
                (SocketAddr::V4(client), IpAddr::V4(local)) => {
                    let local = libc::in_addr { s_addr: u32::from(local).to_be() };
                    let any = libc::in_addr { s_addr: 0 };
                    let info =
                        libc::in_pktinfo { ipi_ifindex: 0, ipi_spec_dst: local, ipi_addr: any };
                    let info = [ControlMessage::Ipv4PacketInfo(&info)];
                    sendmsg(fd, &data, &info, flags, Some(&SockaddrIn::from(client)))?;
                }
                (SocketAddr::V6(client), IpAddr::V6(local)) => {
                    let ipi6_addr = libc::in6_addr { s6_addr: local.octets() };
                    // A link-local client needs the interface index. Other addresses are routed.
                    let info = libc::in6_pktinfo { ipi6_addr, ipi6_ifindex: client.scope_id() };
                    let info = [ControlMessage::Ipv6PacketInfo(&info)];
                    sendmsg(fd, &data, &info, flags, Some(&SockaddrIn6::from(client)))?;
                }
                (SocketAddr::V4(_), IpAddr::V6(_)) | (SocketAddr::V6(_), IpAddr::V4(_)) => {
                    return Err(io::Error::from(io::ErrorKind::InvalidInput));
                }
            }
            Ok(())
        })
    }

    fn receive_v4(&self, buffer: &mut [u8]) -> io::Result<(usize, DatagramAddrs)> {
        let mut data = [IoSliceMut::new(buffer)];
        let mut control = nix::cmsg_space!(libc::in_pktinfo);
        let fd = self.socket.as_raw_fd();
        let message = recvmsg::<SockaddrIn>(fd, &mut data, Some(&mut control), MsgFlags::empty())?;
        let local = message.cmsgs()?.find_map(|info| match info {
            ControlMessageOwned::Ipv4PacketInfo(info) => {
                let address = Ipv4Addr::from(u32::from_be(info.ipi_addr.s_addr));
                Some((address, info.ipi_ifindex.unsigned_abs()))
            }
            _ => None,
        });
        let client = message.address.map(SocketAddrV4::from);
        let (client, (local, interface)) = client.zip(local).ok_or(io::ErrorKind::InvalidData)?;
        Ok((message.bytes, DatagramAddrs { client: client.into(), local: local.into(), interface }))
    }

    fn receive_v6(&self, buffer: &mut [u8]) -> io::Result<(usize, DatagramAddrs)> {
        let mut data = [IoSliceMut::new(buffer)];
        let mut control = nix::cmsg_space!(libc::in6_pktinfo);
        let fd = self.socket.as_raw_fd();
        let message = recvmsg::<SockaddrIn6>(fd, &mut data, Some(&mut control), MsgFlags::empty())?;
        let local = message.cmsgs()?.find_map(|info| match info {
            ControlMessageOwned::Ipv6PacketInfo(info) => {
                Some((Ipv6Addr::from(info.ipi6_addr.s6_addr), info.ipi6_ifindex))
            }
            _ => None,
        });
        let client = message.address.map(SocketAddrV6::from);
        let (client, (local, interface)) = client.zip(local).ok_or(io::ErrorKind::InvalidData)?;
        Ok((message.bytes, DatagramAddrs { client: client.into(), local: local.into(), interface }))
    }
}

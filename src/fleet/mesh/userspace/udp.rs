//! The UDP socket of the tunnel. It sends and receives runs of datagrams of equal size in one system
//! call (GSO and GRO).

use std::io::{self, IoSlice, IoSliceMut};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd, OwnedFd};

use nix::errno::Errno;
use nix::libc::{in6_addr, in6_pktinfo};
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt,
    sockopt,
};
use socket2::{Domain, Socket, Type};
use stead_network::mesh::device::allow_fragmentation;

use super::offload::MAX_FRAME_BYTES;

const SOCKET_BUFFER_BYTES: usize = 4 << 20;
/// Limits of one send with GSO.
const MAX_SEGMENTS: usize = 64;
const MAX_BATCH_BYTES: usize = 65_507;

/// Binds the port on all addresses of both families. Root gets larger buffers.
pub(super) fn bind(port: u16) -> io::Result<OwnedFd> {
    let socket = if let Ok(socket) = Socket::new(Domain::IPV6, Type::DGRAM, None) {
        socket.set_only_v6(false)?;
        setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?;
        socket.bind(&SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)).into())?;
        socket
    } else {
        let socket = Socket::new(Domain::IPV4, Type::DGRAM, None)?;
        socket.bind(&SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)).into())?;
        socket
    };
    socket.set_nonblocking(true)?;
    allow_fragmentation(&socket)?;
    // These affect only the throughput.
    setsockopt(&socket, sockopt::UdpGroSegment, &true).unwrap_or_default();
    setsockopt(&socket, sockopt::RcvBufForce, &SOCKET_BUFFER_BYTES)
        .or_else(|_| setsockopt(&socket, sockopt::RcvBuf, &SOCKET_BUFFER_BYTES))
        .unwrap_or_default();
    setsockopt(&socket, sockopt::SndBufForce, &SOCKET_BUFFER_BYTES)
        .or_else(|_| setsockopt(&socket, sockopt::SndBuf, &SOCKET_BUFFER_BYTES))
        .unwrap_or_default();
    Ok(socket.into())
}

/// The two ends of a datagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Path {
    pub(super) remote: SocketAddr,
    /// The address that the peer sent to. Its NAT accepts responses from no other.
    pub(super) local: Option<Ipv6Addr>,
}

/// Datagrams from one sender, back to back in a buffer.
#[derive(Debug)]
pub(super) struct Received {
    pub(super) path: Path,
    pub(super) length: usize,
    /// Size of every datagram but the last.
    pub(super) segment_bytes: usize,
}

#[derive(Debug)]
pub(super) struct Udp {
    socket: UdpSocket,
    is_ipv6: bool,
}

impl AsFd for Udp {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

impl Udp {
    pub(super) fn new(socket: OwnedFd) -> io::Result<Self> {
        let socket = UdpSocket::from(socket);
        Ok(Self { is_ipv6: socket.local_addr()?.is_ipv6(), socket })
    }

    /// Returns `None` if nothing is queued.
    pub(super) fn receive(&self, buffer: &mut [u8]) -> Option<Received> {
        let mut space = nix::cmsg_space!(in6_pktinfo, i32);
        let (fd, mut data) = (self.socket.as_raw_fd(), [IoSliceMut::new(buffer)]);
        let message =
            recvmsg::<SockaddrStorage>(fd, &mut data, Some(&mut space), MsgFlags::empty()).ok()?;
        let sender = message.address?;
        let remote = match sender.as_sockaddr_in6() {
            Some(v6) => match v6.ip().to_ipv4_mapped() {
                Some(v4) => (v4, v6.port()).into(),
                None => SocketAddr::V6((*v6).into()),
            },
            None => SocketAddr::V4((*sender.as_sockaddr_in()?).into()),
        };
        let (mut local, mut segment_bytes) = (None, message.bytes);
        for control in message.cmsgs().ok()? {
            match control {
                ControlMessageOwned::Ipv6PacketInfo(info) => {
                    local = Some(info.ipi6_addr.s6_addr.into());
                }
                ControlMessageOwned::UdpGroSegments(size) => {
                    segment_bytes = size.try_into().ok()?;
                }
                _ => {}
            }
        }
        Some(Received { path: Path { remote, local }, length: message.bytes, segment_bytes })
    }

    /// Sends one datagram, or drops it.
    pub(super) fn send(&self, path: Path, datagram: &[u8]) {
        if self.try_send(path, datagram, None).is_err() && path.local.is_some() {
            // The host may have lost that address.
            self.try_send(Path { local: None, ..path }, datagram, None).unwrap_or_default();
        }
    }

    fn try_send(&self, path: Path, bytes: &[u8], segment_bytes: Option<u16>) -> nix::Result<()> {
        let remote: SockaddrStorage = match path.remote {
            SocketAddr::V4(v4) if self.is_ipv6 => {
                SocketAddr::from((v4.ip().to_ipv6_mapped(), v4.port())).into()
            }
            remote => remote.into(),
        };
        let source = path.local.map(|local| in6_pktinfo {
            ipi6_addr: in6_addr { s6_addr: local.octets() },
            ipi6_ifindex: 0,
        });
        let controls: Vec<ControlMessage<'_>> = (source.iter().map(ControlMessage::Ipv6PacketInfo))
            .chain(segment_bytes.iter().map(ControlMessage::UdpGsoSegments))
            .collect();
        let (fd, data) = (self.socket.as_raw_fd(), [IoSlice::new(bytes)]);
        match sendmsg(fd, &data, &controls, MsgFlags::empty(), Some(&remote)) {
            // A full queue drops packets, as a router's does.
            Ok(_) | Err(Errno::EAGAIN) => Ok(()),
            Err(errno) => Err(errno),
        }
    }
}

/// Collects consecutive datagrams of one size and path.
#[derive(Debug)]
pub(super) struct Outbox<'a> {
    udp: &'a Udp,
    buffer: Vec<u8>,
    length: usize,
    /// The path, and the size of the first datagram.
    run: Option<(Path, usize)>,
}

impl<'a> Outbox<'a> {
    pub(super) fn new(udp: &'a Udp) -> Self {
        Self { udp, buffer: vec![0; MAX_BATCH_BYTES + 2 * MAX_FRAME_BYTES], length: 0, run: None }
    }

    /// Returns the space for the next datagram, which holds any encrypted frame.
    pub(super) fn space(&mut self) -> &mut [u8] {
        &mut self.buffer[self.length..]
    }

    /// Queues the first `size` bytes of [`Self::space`].
    pub(super) fn commit(&mut self, path: Path, size: usize) {
        let start = self.length;
        let continues = self.run.is_none_or(|(run_path, run_size)| {
            run_path == path && size <= run_size && start + size <= MAX_BATCH_BYTES
        });
        if !continues {
            self.flush();
            self.buffer.copy_within(start..start + size, 0);
        }
        let (_, run_size) = *self.run.get_or_insert((path, size));
        self.length += size;
        // Only the last datagram of a run may be shorter.
        if size < run_size || self.length >= MAX_SEGMENTS * run_size {
            self.flush();
        }
    }

    pub(super) fn flush(&mut self) {
        let bytes = &self.buffer[..std::mem::take(&mut self.length)];
        let Some((path, size)) = self.run.take() else { return };
        // GSO fails for datagrams that need fragmentation, and on some links.
        if bytes.len() == size || self.udp.try_send(path, bytes, size.try_into().ok()).is_err() {
            for datagram in bytes.chunks(size.max(1)) {
                self.udp.send(path, datagram);
            }
        }
    }
}

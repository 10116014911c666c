//! The UDP socket of HTTP/3, which a proxy shares with the processes that it has replaced.
//!
//! ```text
//! client ──▶ serving process ──Unix socket, by the tag in the connection ID──▶ draining process
//!    ▲──────────────────────────── the shared socket ──────────────────────────────┘
//! ```
//!
//! A packet for a process that has exited goes to quinn, which responds with a stateless reset.

use std::io::{self, ErrorKind, IoSlice, IoSliceMut};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use quinn::udp::{EcnCodepoint, RecvMeta, Transmit, UdpSocketState};
use quinn::{AsyncUdpSocket, ConnectionId, ConnectionIdGenerator, UdpPoller};
use ring::rand::{SecureRandom as _, SystemRandom};
use serde::{Deserialize, Serialize};
use socket2::{SockAddr, SockRef};
use tokio::io::{Interest, ReadBuf};
use tokio::net::UnixDatagram;

const ID_BYTES: usize = 14;
const SOCKET_PREFIX: &str = "quic-";

/// The first bytes of all connection IDs of one endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Tag([u8; 4]);

pub(super) fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).expect("the kernel provides random bytes");
    bytes
}

impl ConnectionIdGenerator for Tag {
    fn generate_cid(&mut self) -> ConnectionId {
        let mut id: [u8; ID_BYTES] = random();
        id[..self.0.len()].copy_from_slice(&self.0);
        ConnectionId::new(&id)
    }

    fn cid_len(&self) -> usize {
        ID_BYTES
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}

impl Tag {
    /// Reads the tag of a packet's destination (RFC 8999, 5).
    fn of(packet: &[u8]) -> Option<Self> {
        let id = match packet {
            [0..0x80, id @ ..] => id,
            [_, _, _, _, _, length, id @ ..] if usize::from(*length) == ID_BYTES => id,
            _ => return None,
        };
        id.first_chunk().copied().map(Self)
    }

    fn path(self, dir: &Path, address: SocketAddr) -> PathBuf {
        dir.join(format!("{SOCKET_PREFIX}{address}-{:08x}", u32::from_be_bytes(self.0)))
    }
}

/// Follows a forwarded packet, as a line of JSON. Other releases read it.
#[derive(Serialize, Deserialize)]
struct Envelope {
    client: SocketAddr,
    local: Option<IpAddr>,
    ecn: u8,
}

#[derive(Debug)]
enum Access {
    Serving(tokio::net::UdpSocket),
    /// The socket is only written.
    Draining(UdpSocket),
    Closed,
}

/// The socket of one endpoint.
#[derive(Debug)]
pub(super) struct SharedSocket {
    pub(super) tag: Tag,
    access: RwLock<Access>,
    state: UdpSocketState,
    forwarded: UnixDatagram,
    dir: PathBuf,
    address: SocketAddr,
}

/// Removes the Unix sockets of processes that were killed.
fn remove_stale(dir: &Path) -> io::Result<()> {
    let probe = std::os::unix::net::UnixDatagram::unbound()?;
    for entry in std::fs::read_dir(dir)?.flatten() {
        if entry.file_name().to_string_lossy().starts_with(SOCKET_PREFIX)
            && probe
                .connect(entry.path())
                .is_err_and(|it| it.kind() == ErrorKind::ConnectionRefused)
        {
            std::fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

impl SharedSocket {
    /// Creates the endpoint's Unix socket in `dir`.
    pub(super) fn new(socket: UdpSocket, dir: &Path) -> io::Result<Self> {
        let (tag, address) = (Tag(random()), socket.local_addr()?);
        // A full or read-only disk costs only the connections that are open at the next upgrade.
        let bound = remove_stale(dir).and_then(|()| UnixDatagram::bind(tag.path(dir, address)));
        Ok(Self {
            state: UdpSocketState::new((&socket).into())?,
            access: RwLock::new(Access::Serving(tokio::net::UdpSocket::from_std(socket)?)),
            forwarded: bound.or_else(|_| UnixDatagram::unbound())?,
            dir: dir.to_owned(),
            tag,
            address,
        })
    }

    fn access(&self) -> RwLockReadGuard<'_, Access> {
        self.access.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn access_mut(&self) -> RwLockWriteGuard<'_, Access> {
        self.access.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Leaves the reading to the next process.
    pub(super) fn drain(&self) {
        let mut access = self.access_mut();
        *access = match std::mem::replace(&mut *access, Access::Closed) {
            Access::Serving(socket) => socket.into_std().map_or(Access::Closed, Access::Draining),
            other => other,
        };
    }

    /// Frees the port, which quinn would hold until its last timer.
    pub(super) fn close(&self) {
        *self.access_mut() = Access::Closed;
        std::fs::remove_file(self.tag.path(&self.dir, self.address)).unwrap_or_default();
    }

    /// Passes on a packet of another process. Returns `false` if there is no such process.
    fn forward(&self, packet: &[u8], meta: &RecvMeta) -> bool {
        let Some(tag) = Tag::of(packet).filter(|tag| *tag != self.tag) else { return false };
        let Ok(path) = SockAddr::unix(tag.path(&self.dir, self.address)) else { return false };
        let ecn = meta.ecn.map_or(0, |ecn| ecn as u8);
        let envelope = Envelope { client: meta.addr, local: meta.dst_ip, ecn };
        let json = serde_json::to_vec(&envelope).unwrap_or_default();
        let parts = [packet, b"\n".as_slice(), json.as_slice()].map(IoSlice::new);
        let sent = SockRef::from(&self.forwarded).send_to_vectored(&parts, &path);
        !sent.is_err_and(|it| {
            matches!(it.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused)
        })
    }

    /// Forwards the foreign packets among those that the kernel has merged, and keeps the others.
    fn keep_own(&self, buffer: &mut [u8], meta: &mut RecvMeta) {
        let mut kept = 0;
        for start in (0..meta.len).step_by(meta.stride.max(1)) {
            let end = meta.len.min(start + meta.stride);
            if !self.forward(&buffer[start..end], meta) {
                buffer.copy_within(start..end, kept);
                kept += end - start;
            }
        }
        meta.len = kept;
    }
}

fn open_envelope(message: &[u8]) -> Option<RecvMeta> {
    let len = memchr::memrchr(b'\n', message)?;
    let Envelope { client, local, ecn } = serde_json::from_slice(&message[len..]).ok()?;
    let ecn = EcnCodepoint::from_bits(ecn);
    Some(RecvMeta { addr: client, len, stride: len, ecn, dst_ip: local })
}

/// Checks that no packet can change the envelope that follows it.
pub(crate) fn fuzz(packet: &[u8]) {
    assert!(Tag::of(packet).is_none_or(|tag| packet.len() > tag.0.len()));
    assert!(open_envelope(packet).is_none_or(|meta| meta.len < packet.len()));
    let envelope: &[u8] = b"\n{\"client\":\"192.0.2.1:1\",\"local\":null,\"ecn\":0}";
    let opened = open_envelope(&[packet, envelope].concat()).map(|meta| (meta.addr, meta.len));
    assert_eq!(opened, Some((SocketAddr::from(([192, 0, 2, 1], 1)), packet.len())));
}

/// A full send buffer drops packets, as any other queue on their path does.
#[derive(Debug)]
struct AlwaysWritable;

impl UdpPoller for AlwaysWritable {
    fn poll_writable(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl AsyncUdpSocket for SharedSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(AlwaysWritable)
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        match &*self.access() {
            Access::Serving(it) => self.state.send(it.into(), transmit).unwrap_or_default(),
            Access::Draining(it) => self.state.send(it.into(), transmit).unwrap_or_default(),
            Access::Closed => {}
        }
        Ok(())
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let mut first = ReadBuf::new(&mut buffers[0]);
        if self.forwarded.poll_recv(cx, &mut first).is_ready() {
            metas[0] = open_envelope(first.filled()).unwrap_or_default();
            return Poll::Ready(Ok(1));
        }
        let access = self.access();
        let Access::Serving(socket) = &*access else { return Poll::Pending };
        ready!(socket.poll_recv_ready(cx))?;
        let receive = || self.state.recv(socket.into(), buffers, metas);
        // An error would stop the endpoint. After no packets, quinn polls again.
        let count = socket.try_io(Interest::READABLE, receive).unwrap_or(0);
        for (buffer, meta) in buffers.iter_mut().zip(metas).take(count) {
            self.keep_own(buffer, meta);
        }
        Poll::Ready(Ok(count))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }

    fn max_transmit_segments(&self) -> usize {
        self.state.max_gso_segments()
    }

    fn max_receive_segments(&self) -> usize {
        // This sizes quinn's buffers, which need space for an envelope.
        self.state.gro_segments().max(2)
    }

    fn may_fragment(&self) -> bool {
        self.state.may_fragment()
    }
}

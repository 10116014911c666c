//! Selects the peer of each packet, and follows its endpoint. The protocol itself is boringtun's.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use boringtun::noise::errors::WireGuardError;
use boringtun::noise::handshake::parse_handshake_anon;
use boringtun::noise::rate_limiter::RateLimiter;
use boringtun::noise::{Packet, Tunn, TunnResult};
use boringtun::x25519;
use ipnet::IpNet;
use stead_sys::{clock, ids};

use super::offload::MAX_FRAME_BYTES;
use super::udp::{Outbox, Path, Udp};
use crate::config::{KEEPALIVE_SECS, PeerStatus};
use crate::device::DeviceConfig;
use crate::key::{PrivateKey, PublicKey};

/// Handshake messages per second above which senders must prove their address. Each counts twice.
const HANDSHAKES_PER_SECOND: u64 = 200;
/// Size of the largest message other than data.
const MAX_CONTROL_BYTES: usize = 148;
/// First byte of a message.
const COOKIE_REPLY: u8 = 3;
const DATA: u8 = 4;

/// This node's key and its peers.
pub(super) struct Peers {
    key: PrivateKey,
    public_key: x25519::PublicKey,
    limiter: Arc<RateLimiter>,
    all: Vec<Peer>,
}

struct Peer {
    key: PublicKey,
    /// The upper 24 bits of the receiver index in the peer's messages.
    index: u32,
    protocol: Tunn,
    allowed_ips: Vec<IpNet>,
    path: Option<Path>,
    /// boringtun holds packets that wait for a session.
    has_backlog: bool,
    handshake_at: Option<Instant>,
    rx_bytes: u64,
    tx_bytes: u64,
}

impl Peers {
    pub(super) fn new(key: &PrivateKey) -> Self {
        let public_key = key.public_key().0.into();
        let limiter = Arc::new(RateLimiter::new(&public_key, HANDSHAKES_PER_SECOND));
        Self { key: key.clone(), public_key, limiter, all: Vec::new() }
    }

    /// Keeps the sessions of known peers, unless this node's key changes. Starts a handshake with
    /// each peer that has none or a new endpoint.
    pub(super) fn configure(&mut self, config: &DeviceConfig, udp: &Udp) {
        let mut before = std::mem::take(&mut self.all);
        let has_new_key = config.private_key != self.key;
        if has_new_key {
            *self = Self::new(&config.private_key);
        }
        for wanted in &config.peers {
            let position = before.iter().position(|peer| peer.key == wanted.public_key);
            let known = position.map(|position| before.swap_remove(position));
            let old_path = known.as_ref().and_then(|peer| peer.path);
            let known = known.filter(|_| !has_new_key);
            let is_new = known.is_none();
            let mut peer = known.unwrap_or_else(|| self.new_peer(wanted.public_key, &before));
            peer.allowed_ips.clone_from(&wanted.allowed_ips);
            let moved = wanted.endpoint.filter(|at| old_path.is_none_or(|old| old.remote != *at));
            peer.path = moved.map(|remote| Path { remote, local: None }).or(old_path);
            if is_new || moved.is_some() {
                peer.initiate(udp);
            }
            self.all.push(peer);
        }
    }

    fn new_peer(&self, key: PublicKey, others: &[Peer]) -> Peer {
        // A random index keeps packets for an earlier process away from the wrong peer.
        let mut index = u32::try_from(ids::random_u64() >> 40).unwrap_or_default();
        while self.all.iter().chain(others).any(|peer| peer.index == index) {
            index = (index + 1) % (1 << 24);
        }
        let (keepalive, limiter) = (Some(KEEPALIVE_SECS), Some(Arc::clone(&self.limiter)));
        Peer {
            key,
            index,
            protocol: Tunn::new(self.key.secret(), key.0.into(), None, keepalive, index, limiter),
            allowed_ips: Vec::new(),
            path: None,
            has_backlog: false,
            handshake_at: None,
            rx_bytes: 0,
            tx_bytes: 0,
        }
    }

    pub(super) fn status(&mut self) -> Vec<PeerStatus> {
        let now = clock::monotonic();
        let status = |peer: &mut Peer| {
            peer.note_handshake(now);
            PeerStatus {
                public_key: peer.key,
                endpoint: peer.path.map(|path| path.remote),
                handshake_age: peer.handshake_at.map(|at| now.saturating_duration_since(at)),
                rx_bytes: peer.rx_bytes,
                tx_bytes: peer.tx_bytes,
            }
        };
        self.all.iter_mut().map(status).collect()
    }

    /// Runs the timers. Call it every second.
    pub(super) fn tick(&mut self, udp: &Udp) {
        self.limiter.reset_count();
        let now = clock::monotonic();
        for peer in &mut self.all {
            peer.note_handshake(now);
            match peer.protocol.update_timers(&mut [0; MAX_CONTROL_BYTES]) {
                TunnResult::WriteToNetwork(message) => peer.send(message, udp),
                // boringtun gives up after 90 s, but a peer may return at any time.
                TunnResult::Err(WireGuardError::ConnectionExpired) => peer.initiate(udp),
                _ => {}
            }
        }
    }

    /// Encrypts an IP packet for the peer that has its destination, or drops it.
    pub(super) fn encrypt(&mut self, packet: &[u8], outbox: &mut Outbox<'_>) {
        let Some(destination) = Tunn::dst_address(packet) else { return };
        let Some(peer) = self.all.iter_mut().find(|peer| peer.has(destination)) else { return };
        let TunnResult::WriteToNetwork(message) = peer.protocol.encapsulate(packet, outbox.space())
        else {
            peer.has_backlog = true;
            return;
        };
        peer.has_backlog |= message[0] != DATA;
        let size = message.len();
        if let Some(path) = peer.path {
            peer.tx_bytes += size as u64;
            outbox.commit(path, size);
        }
    }

    /// Handles a datagram. Returns the length of the IP packet that it wrote to `plaintext`, if the
    /// sender may use the packet's source address.
    pub(super) fn decrypt(
        &mut self,
        datagram: &[u8],
        from: Path,
        plaintext: &mut [u8],
        udp: &Udp,
    ) -> Option<usize> {
        let sender = Some(from.remote.ip());
        let parsed = match self.limiter.verify_packet(sender, datagram, plaintext) {
            Ok(parsed) => parsed,
            Err(TunnResult::WriteToNetwork(cookie)) => {
                udp.send(from, cookie);
                return None;
            }
            Err(_) => return None,
        };
        let peer = self.sender(&parsed)?;
        let (mut length, mut response) = (None, None);
        match peer.protocol.decapsulate(sender, datagram, plaintext) {
            TunnResult::WriteToTunnelV4(packet, source) => {
                length = peer.has(source.into()).then_some(packet.len());
            }
            TunnResult::WriteToTunnelV6(packet, source) => {
                length = peer.has(source.into()).then_some(packet.len());
            }
            TunnResult::WriteToNetwork(cookie) if cookie[0] == COOKIE_REPLY => {
                udp.send(from, cookie);
                return None;
            }
            TunnResult::WriteToNetwork(message) => response = Some(message),
            // A keepalive.
            TunnResult::Done if datagram[0] == DATA => {}
            TunnResult::Done | TunnResult::Err(_) => return None,
        }
        // The datagram is authentic and not a replay.
        peer.path = Some(from);
        peer.rx_bytes += datagram.len() as u64;
        if let Some(message) = response {
            peer.send(message, udp);
        }
        if peer.has_backlog && peer.protocol.time_since_last_handshake().is_some() {
            peer.send_backlog(udp);
        }
        length
    }

    fn sender(&mut self, message: &Packet<'_>) -> Option<&mut Peer> {
        let index = match message {
            Packet::HandshakeInit(init) => {
                let half = parse_handshake_anon(&self.key.secret(), &self.public_key, init).ok()?;
                return self.all.iter_mut().find(|peer| peer.key.0 == half.peer_static_public);
            }
            Packet::HandshakeResponse(response) => response.receiver_idx,
            Packet::PacketCookieReply(cookie) => cookie.receiver_idx,
            Packet::PacketData(data) => data.receiver_idx,
        };
        self.all.iter_mut().find(|peer| peer.index == index >> 8)
    }
}

impl Peer {
    fn has(&self, address: IpAddr) -> bool {
        self.allowed_ips.iter().any(|net| net.contains(&address))
    }

    fn send(&mut self, message: &[u8], udp: &Udp) {
        if let Some(path) = self.path {
            self.tx_bytes += message.len() as u64;
            udp.send(path, message);
        }
    }

    fn initiate(&mut self, udp: &Udp) {
        // The route to the peer may have changed.
        self.path = self.path.map(|path| Path { local: None, ..path });
        let mut buffer = [0; MAX_CONTROL_BYTES];
        if let TunnResult::WriteToNetwork(message) =
            self.protocol.format_handshake_initiation(&mut buffer, true)
        {
            self.send(message, udp);
        }
    }

    fn send_backlog(&mut self, udp: &Udp) {
        self.has_backlog = false;
        let mut buffer = vec![0; 2 * MAX_FRAME_BYTES];
        while let TunnResult::WriteToNetwork(message) =
            self.protocol.decapsulate(None, &[], &mut buffer)
        {
            self.send(message, udp);
        }
    }

    /// Records the time of the last handshake, which boringtun drops with the session.
    fn note_handshake(&mut self, now: Instant) {
        if let Some(age) = self.protocol.time_since_last_handshake() {
            self.handshake_at = now.checked_sub(age);
        }
    }
}

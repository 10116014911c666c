//! Configures the kernel's WireGuard device over generic netlink. Every call blocks.

use std::fmt::Debug;
use std::io;
use std::net::IpAddr;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::time::Duration;

use ipnet::IpNet;
use netlink_packet_core::{
    Emitable, NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload,
    ParseableParametrized,
};
use netlink_packet_generic::ctrl::nlas::GenlCtrlAttrs;
use netlink_packet_generic::ctrl::{GenlCtrl, GenlCtrlCmd};
use netlink_packet_generic::{GenlFamily, GenlHeader, GenlMessage};
use netlink_packet_wireguard::{
    WireguardAddressFamily, WireguardAllowedIp, WireguardAllowedIpAttr, WireguardAttribute,
    WireguardCmd, WireguardMessage, WireguardPeer, WireguardPeerAttribute as PeerAttribute,
    WireguardPeerFlags, WireguardTimeSpec,
};
use nix::errno::Errno;
use nix::sys::socket::sockopt::ReceiveTimeout;
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, setsockopt, socket,
};
use nix::sys::time::{TimeVal, TimeValLike as _};
use stead_network::mesh::LINK;
use stead_sys::clock;

use crate::config::{KEEPALIVE_SECS, PeerStatus};
use crate::device::{DeviceConfig, DevicePeer};
use crate::key::PublicKey;

/// Maximum size of one datagram of a dump.
const RECEIVE_BUFFER_BYTES: usize = 32 * 1024;
const RESPONSE_TIMEOUT_SECS: i64 = 10;

/// Returns the state of the peers.
pub(crate) fn status() -> io::Result<Vec<PeerStatus>> {
    Ok(Connection::open()?.read()?.peers.into_iter().map(|peer| peer.status).collect())
}

/// Changes only the settings that differ from `config`, so that sessions continue.
pub(crate) fn configure(config: &DeviceConfig) -> io::Result<()> {
    let connection = Connection::open()?;
    let current = connection.read()?;
    // The kernel ignores a key and a port that it already has.
    connection.set(WireguardAttribute::PrivateKey(config.private_key.0))?;
    // A port in use must not keep a removed peer.
    let bound = connection.set(WireguardAttribute::ListenPort(config.port));
    let mut changes = Vec::new();
    for peer in &config.peers {
        let known = current.peers.iter().find(|known| known.status.public_key == peer.public_key);
        changes.extend(change(peer, known));
    }
    for key in current.peers.iter().map(|known| known.status.public_key) {
        if config.peers.iter().all(|peer| peer.public_key != key) {
            let remove = PeerAttribute::Flags(WireguardPeerFlags::RemoveMe);
            changes.push(vec![PeerAttribute::PublicKey(key.0), remove]);
        }
    }
    for attributes in changes {
        connection.set(WireguardAttribute::Peers(vec![WireguardPeer(attributes)]))?;
    }
    bound
}

/// Returns the attributes that turn `known` into `peer`, or `None` if they are equal.
fn change(peer: &DevicePeer, known: Option<&KnownPeer>) -> Option<Vec<PeerAttribute>> {
    let mut attributes = vec![PeerAttribute::PublicKey(peer.public_key.0)];
    attributes.extend(peer.endpoint.map(PeerAttribute::Endpoint));
    let has_same_ips = known.is_some_and(|known| {
        known.allowed_ips.len() == peer.allowed_ips.len()
            && peer.allowed_ips.iter().all(|net| known.allowed_ips.contains(net))
    });
    if !has_same_ips {
        attributes.extend([
            PeerAttribute::Flags(WireguardPeerFlags::ReplaceAllowedIps),
            PeerAttribute::AllowedIps(peer.allowed_ips.iter().map(encode_net).collect()),
        ]);
    }
    if known.is_none() {
        // This also starts a handshake.
        attributes.push(PeerAttribute::PersistentKeepalive(KEEPALIVE_SECS));
    }
    (attributes.len() > 1).then_some(attributes)
}

fn encode_net(net: &IpNet) -> WireguardAllowedIp {
    let family = match net {
        IpNet::V4(_) => WireguardAddressFamily::Ipv4,
        IpNet::V6(_) => WireguardAddressFamily::Ipv6,
    };
    WireguardAllowedIp(vec![
        WireguardAllowedIpAttr::Family(family),
        WireguardAllowedIpAttr::IpAddr(net.addr()),
        WireguardAllowedIpAttr::Cidr(net.prefix_len()),
    ])
}

fn decode_net(allowed: &WireguardAllowedIp) -> Option<IpNet> {
    let (mut address, mut length): (Option<IpAddr>, _) = (None, None);
    for attribute in &allowed.0 {
        match attribute {
            WireguardAllowedIpAttr::IpAddr(found) => address = Some(*found),
            WireguardAllowedIpAttr::Cidr(found) => length = Some(*found),
            _ => {}
        }
    }
    IpNet::new(address?, length?).ok()
}

#[derive(Debug)]
struct KnownPeer {
    status: PeerStatus,
    allowed_ips: Vec<IpNet>,
}

#[derive(Debug, Default)]
struct KnownDevice {
    peers: Vec<KnownPeer>,
}

impl KnownDevice {
    /// Adds a peer of a dump. A peer with many allowed IPs continues in the next message.
    fn add(&mut self, attributes: Vec<PeerAttribute>) {
        let key = attributes.iter().find_map(|attribute| match attribute {
            PeerAttribute::PublicKey(key) => Some(PublicKey(*key)),
            _ => None,
        });
        let Some(key) = key else { return };
        if self.peers.last().is_none_or(|last| last.status.public_key != key) {
            self.peers.push(KnownPeer { status: PeerStatus::new(key), allowed_ips: Vec::new() });
        }
        let Some(peer) = self.peers.last_mut() else { return };
        for attribute in attributes {
            match attribute {
                PeerAttribute::Endpoint(endpoint) => peer.status.endpoint = Some(endpoint),
                PeerAttribute::LastHandshake(time) => peer.status.handshake_age = age(&time),
                PeerAttribute::RxBytes(bytes) => peer.status.rx_bytes = bytes,
                PeerAttribute::TxBytes(bytes) => peer.status.tx_bytes = bytes,
                PeerAttribute::AllowedIps(all) => {
                    peer.allowed_ips.extend(all.iter().filter_map(decode_net));
                }
                _ => {}
            }
        }
    }
}

/// The kernel reports wall-clock time, and zero before the first handshake.
fn age(time: &WireguardTimeSpec) -> Option<Duration> {
    let then = time.seconds.saturating_mul(1_000_000_000).saturating_add(time.nano_seconds);
    let nanos = u64::try_from(clock::unix_nanos().saturating_sub(then)).unwrap_or(0);
    (then != 0).then(|| Duration::from_nanos(nanos))
}

#[derive(Debug)]
struct Connection {
    socket: OwnedFd,
    family: u16,
}

impl Connection {
    fn open() -> io::Result<Self> {
        let (flags, protocol) = (SockFlag::SOCK_CLOEXEC, SockProtocol::NetlinkGeneric);
        let socket = socket(AddressFamily::Netlink, SockType::Raw, flags, protocol)?;
        setsockopt(&socket, ReceiveTimeout, &TimeVal::seconds(RESPONSE_TIMEOUT_SECS))?;
        let mut connection = Self { socket, family: 0 };
        let nlas = vec![GenlCtrlAttrs::FamilyName(WireguardMessage::family_name().to_owned())];
        let replies = connection.call(GenlCtrl { cmd: GenlCtrlCmd::GetFamily, nlas }, NLM_F_ACK)?;
        let family = replies.iter().flat_map(|reply| &reply.nlas).find_map(|nla| match nla {
            GenlCtrlAttrs::FamilyId(id) => Some(*id),
            _ => None,
        });
        connection.family = family.ok_or(Errno::EPROTO)?;
        Ok(connection)
    }

    fn read(&self) -> io::Result<KnownDevice> {
        let attributes = vec![WireguardAttribute::IfName(LINK.to_owned())];
        let request = WireguardMessage { cmd: WireguardCmd::GetDevice, attributes };
        let mut device = KnownDevice::default();
        for attribute in self.call(request, NLM_F_DUMP)?.into_iter().flat_map(|it| it.attributes) {
            let WireguardAttribute::Peers(peers) = attribute else { continue };
            for peer in peers {
                device.add(peer.0);
            }
        }
        Ok(device)
    }

    fn set(&self, attribute: WireguardAttribute) -> io::Result<()> {
        let attributes = vec![WireguardAttribute::IfName(LINK.to_owned()), attribute];
        let request = WireguardMessage { cmd: WireguardCmd::SetDevice, attributes };
        self.call(request, NLM_F_ACK).map(drop)
    }

    /// Sends a request, and returns the messages before its acknowledgement or the end of its dump.
    fn call<F>(&self, payload: F, flags: u16) -> io::Result<Vec<F>>
    where
        F: GenlFamily + Emitable + ParseableParametrized<[u8], GenlHeader> + Debug,
    {
        let mut message = GenlMessage::from_payload(payload);
        message.set_resolved_family_id(self.family);
        let mut message = NetlinkMessage::from(message);
        message.header.flags = NLM_F_REQUEST | flags;
        message.finalize();
        let mut buffer = vec![0; message.buffer_len()];
        message.serialize(&mut buffer);
        send(self.socket.as_raw_fd(), &buffer, MsgFlags::empty())?;
        let (mut buffer, mut replies) = (vec![0; RECEIVE_BUFFER_BYTES], Vec::new());
        loop {
            let length = match recv(self.socket.as_raw_fd(), &mut buffer, MsgFlags::empty()) {
                Err(Errno::EINTR) => continue,
                length => length?,
            };
            let mut rest = &buffer[..length];
            while !rest.is_empty() {
                // The error's text may quote the message, which contains the private key.
                let reply = NetlinkMessage::<GenlMessage<F>>::deserialize(rest);
                let reply = reply.map_err(|_| Errno::EBADMSG)?;
                let length = (reply.header.length as usize).next_multiple_of(4);
                rest = rest.get(length..).unwrap_or_default();
                match reply.payload {
                    NetlinkPayload::InnerMessage(inner) => replies.push(inner.payload),
                    NetlinkPayload::Error(error) if error.code.is_some() => {
                        return Err(error.to_io());
                    }
                    NetlinkPayload::Done(done) if done.code != 0 => {
                        return Err(io::Error::from_raw_os_error(done.code.abs()));
                    }
                    NetlinkPayload::Error(_) | NetlinkPayload::Done(_) => return Ok(replies),
                    _ => {}
                }
            }
        }
    }
}

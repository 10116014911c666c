//! Keeps the masqueraded TCP connections of tasks open when their route moves into the tunnel.
//!
//! The kernel deletes a masqueraded connection whose output link changes, and then resets the peer's
//! next segment. An entry with the same mapping as plain source NAT is not tied to a link. Attribute
//! numbers are from `linux/netfilter/nfnetlink_conntrack.h`.

use std::io;
use std::net::IpAddr;

use crate::nfnetlink::Netlink;
use crate::nfnetlink::wire::{Attributes, Message, as_u16, attributes};

const SUBSYSTEM: u16 = as_u16(libc::NFNL_SUBSYS_CTNETLINK) << 8;
const NEW: u16 = SUBSYSTEM;
const GET: u16 = SUBSYSTEM | 1;
const DELETE: u16 = SUBSYSTEM | 2;
const CREATE: u16 = as_u16(libc::NLM_F_CREATE | libc::NLM_F_EXCL);

const ORIGINAL: u16 = 1;
const REPLY: u16 = 2;
const STATUS: u16 = 3;
const PROTOCOL_INFO: u16 = 4;
const SOURCE_NAT: u16 = 6;
const TIMEOUT: u16 = 7;
const MARK: u16 = 8;
const ZONE: u16 = 18;
const TUPLE_IP: u16 = 1;
const TUPLE_PROTOCOL: u16 = 2;

const HAS_SOURCE_NAT: u32 = 1 << 4;
const HAS_DESTINATION_NAT: u32 = 1 << 5;
const TCP: u8 = 6;
const TCP_ESTABLISHED: u8 = 3;
/// `IP_CT_TCP_FLAG_BE_LIBERAL` and its mask. The new entry does not know the window.
const BE_LIBERAL: [u8; 2] = [8, 8];

/// Replaces the entries of the established connections to `destinations`.
pub(super) fn pin(destinations: &[IpAddr]) -> io::Result<()> {
    let mut netlink = Netlink::open()?;
    let mut replacements = Vec::new();
    let dump = Message::new(GET, 0, &[0; 4], &Attributes::default());
    netlink.dump(dump, |reply| replacements.extend(replacement(reply.body, destinations)))?;
    for messages in replacements {
        match netlink.transact(messages.into(), 1) {
            // The connection has closed.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            done => done?,
        }
    }
    Ok(())
}

fn find<'a>(bytes: &'a [u8], path: &[u16]) -> Option<&'a [u8]> {
    path.iter().try_fold(bytes, |bytes, wanted| {
        attributes(bytes).find(|(kind, _)| kind == wanted).map(|(_, value)| value)
    })
}

/// Returns the messages that delete and recreate a dumped entry, if it is affected.
fn replacement(body: &[u8], destinations: &[IpAddr]) -> Option<[Message; 2]> {
    let (header, entry) = body.split_first_chunk::<4>()?;
    // The attributes of the source, the destination and the NAT address.
    let is_ipv4 = i32::from(header[0]) == libc::AF_INET;
    let (from, to, nat) = if is_ipv4 { (1, 2, 1) } else { (3, 4, 4) };
    let address = |tuple, kind| find(entry, &[tuple, TUPLE_IP, kind]);
    let protocol = |tuple, kind| find(entry, &[tuple, TUPLE_PROTOCOL, kind]);
    let (source, destination) = (address(ORIGINAL, from)?, address(ORIGINAL, to)?);
    let is_affected = |ip: &IpAddr| match ip {
        IpAddr::V4(v4) => v4.octets() == destination,
        IpAddr::V6(v6) => v6.octets() == destination,
    };
    let status = u32::from_be_bytes(*find(entry, &[STATUS])?.first_chunk()?);
    if status & (HAS_SOURCE_NAT | HAS_DESTINATION_NAT) != HAS_SOURCE_NAT
        || !destinations.iter().any(is_affected)
        || find(entry, &[PROTOCOL_INFO, 1, 1])? != [TCP_ESTABLISHED]
        || protocol(ORIGINAL, 1)? != [TCP]
        || find(entry, &[ZONE]).is_some()
    {
        return None;
    }
    let (source_port, destination_port) = (protocol(ORIGINAL, 2)?, protocol(ORIGINAL, 3)?);
    let (mapped, mapped_port) = (address(REPLY, to)?, protocol(REPLY, 3)?);
    let mut key = Attributes::default();
    key.nested_after(ORIGINAL, find(entry, &[ORIGINAL])?, |_| ());
    let delete = Message::new(DELETE, 0, &[header[0], 0, 0, 0], &key);
    // The kernel applies the mapping to the reply tuple.
    key.nested(REPLY, |tuple| {
        tuple.nested(TUPLE_IP, |ip| {
            ip.bytes(from, destination).bytes(to, source);
        });
        tuple.nested(TUPLE_PROTOCOL, |ports| {
            ports.bytes(1, &[TCP]).bytes(2, destination_port).bytes(3, source_port);
        });
    });
    key.nested(SOURCE_NAT, |range| {
        range.bytes(nat, mapped).nested(3, |ports| {
            ports.bytes(1, mapped_port);
        });
    });
    key.nested(PROTOCOL_INFO, |info| {
        info.nested(1, |tcp| {
            tcp.bytes(1, &[TCP_ESTABLISHED]).bytes(4, &BE_LIBERAL).bytes(5, &BE_LIBERAL);
        });
    });
    for kind in [TIMEOUT, MARK] {
        if let Some(value) = find(entry, &[kind]) {
            key.bytes(kind, value);
        }
    }
    Some([delete, Message::new(NEW, CREATE, &[header[0], 0, 0, 0], &key)])
}

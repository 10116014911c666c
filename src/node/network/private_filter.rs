//! A socket filter that drops packets from public addresses, so that a port on the node's public
//! address serves only this host, its tasks and private networks.

use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsFd;

use socket2::{SockFilter, SockRef};

use super::ipam::Subnet4;

// Classic BPF, from linux/filter.h.
const LOAD_WORD: u16 = 0x20;
const LOAD_BYTE: u16 = 0x30;
const AND: u16 = 0x54;
const JUMP_IF_EQUAL: u16 = 0x15;
const RETURN: u16 = 0x06;
const NETWORK_HEADER: u32 = libc::SKF_NET_OFF.cast_unsigned();
const LINK_TYPE: u32 = (libc::SKF_AD_OFF + libc::SKF_AD_HATYPE).cast_unsigned();

/// The ranges of [`stead_model::exposure::is_private`].
const PRIVATE_V4: [(Ipv4Addr, Ipv4Addr); 4] = [
    (Ipv4Addr::new(10, 0, 0, 0), Ipv4Addr::new(255, 0, 0, 0)),
    (Ipv4Addr::new(100, 64, 0, 0), Ipv4Addr::new(255, 192, 0, 0)),
    (Ipv4Addr::new(172, 16, 0, 0), Ipv4Addr::new(255, 240, 0, 0)),
    (Ipv4Addr::new(192, 168, 0, 0), Ipv4Addr::new(255, 255, 0, 0)),
];

/// Attaches the filter to a TCP or UDP socket. `bridge` is the subnet of the tasks' bridge.
pub fn attach(socket: &impl AsFd, bridge: Option<Subnet4>) -> io::Result<()> {
    SockRef::from(socket).attach_filter(&source_filter(bridge))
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

//! Applies an [`Assignment`] to the namespace of the calling thread.

use std::io;
use std::net::IpAddr;

use netlink_packet_route::address::AddressScope;
use stead_model::endpoint::{IpNet, LanMode};

use super::{Assignment, Lease, Tenure};
use crate::actor::INTERFACE;
use crate::link::{LOOPBACK, RouteSocket};
use crate::sysctl;
use crate::types::Address6;

/// IPv4 settings of a namespace with assigned addresses on its loopback.
const LOOPBACK_SYSCTLS: [(&str, &str); 5] = [
    // ARP neither answers for an address with host scope, nor names it in a request.
    ("arp_ignore", "3"),
    ("arp_announce", "2"),
    // The holder's ARP requests come from the kept address.
    ("accept_local", "1"),
    ("rp_filter", "0"),
    ("promote_secondaries", "1"),
];

/// Adds the addresses and routes to a new veth, which has those of its plan. `v6` is the plan's.
pub(crate) fn configure(assigned: &Assignment, v6: Option<Address6>) -> io::Result<()> {
    let (node, main) = (&assigned.node, assigned.main());
    if assigned.others.is_empty() && node.kept == node.own {
        return Ok(());
    }
    let mut links = RouteSocket::open()?;
    let index = links.index(INTERFACE)?;
    for (key, value) in LOOPBACK_SYSCTLS {
        for link in ["all", INTERFACE] {
            sysctl::write(&format!("net/ipv4/conf/{link}/{key}"), value)?;
        }
    }
    for lease in assigned.on_bridge() {
        links.ensure_address(index, lease.own, lease.subnet.prefix_len())?;
        if lease.kept != lease.own {
            links.ensure_loopback_address(lease.own, AddressScope::Link)?;
            links.ensure_loopback_address(lease.kept, AddressScope::Host)?;
        }
    }
    if main == node {
        links.set_route(node.gateway.into(), index, None, main.kept)?;
    } else {
        // Programs take the first address of the interface for the container's.
        links.ensure_loopback_address(node.own, AddressScope::Link)?;
        links.delete_address(index, node.own, node.subnet.prefix_len())?;
        links.set_route(node.subnet, index, None, main.kept)?;
    }
    links.set_route(everything(main.kept), index, Some(main.gateway), main.kept)?;
    if let Some(v6) = v6.filter(|_| assigned.addresses().any(|address| address.is_ipv6())) {
        // The host masquerades only this source.
        let source = IpAddr::V6(v6.address);
        links.set_route(everything(source), index, Some(v6.gateway.into()), source)?;
    }
    take_over(assigned)?;
    assigned.others.iter().try_for_each(|lease| configure_lan(&mut links, lease))
}

fn everything(family: IpAddr) -> IpNet {
    IpNet::new_assert(family, 0).trunc()
}

fn configure_lan(links: &mut RouteSocket, lease: &Lease) -> io::Result<()> {
    let Some(link) = &lease.lan else { return Ok(()) };
    let index = links.index(&link.name)?;
    enable_announcements(&link.name)?;
    links.ensure_address(index, lease.kept, lease.subnet.prefix_len())?;
    links.up(index)?;
    if link.is_default_route {
        let gateway = (link.lan.mode != LanMode::IpvlanL3).then_some(lease.gateway);
        links.set_route(everything(lease.kept), index, gateway, lease.kept)?;
    }
    Ok(())
}

/// Puts the inherited addresses on the interface. The allocation's own stay on the loopback, so
/// their connections continue. Idempotent.
pub(crate) fn take_over(assigned: &Assignment) -> io::Result<()> {
    let mut links = RouteSocket::open()?;
    let index = links.index(INTERFACE)?;
    for lease in assigned.on_bridge().filter(|it| it.tenure == Tenure::Held && it.kept != it.own) {
        if *lease == assigned.node && lease != assigned.main() {
            links.delete_address(LOOPBACK, lease.kept, 32)?;
            links.ensure_loopback_address(lease.kept, AddressScope::Link)?;
        } else {
            links.ensure_address(index, lease.kept, lease.subnet.prefix_len())?;
            links.delete_address(index, lease.own, lease.subnet.prefix_len())?;
        }
    }
    Ok(())
}

fn enable_announcements(link: &str) -> io::Result<()> {
    // The key is missing without IPv6.
    sysctl::write(&format!("net/ipv6/conf/{link}/ndisc_notify"), "1").unwrap_or_default();
    sysctl::write(&format!("net/ipv4/conf/{link}/arp_notify"), "1")
}

/// Sends gratuitous ARP and neighbour advertisements for the addresses that the allocation holds.
pub(crate) fn announce(assigned: &Assignment) -> io::Result<()> {
    enable_announcements(INTERFACE)?;
    let (mut links, node) = (RouteSocket::open()?, &assigned.node);
    let index = links.index(INTERFACE)?;
    if node == assigned.main() || node.tenure != Tenure::Held {
        return links.reset_mac(index);
    }
    // The kernel announces only the addresses of the interface itself.
    links.ensure_address(index, node.kept, 32)?;
    links.reset_mac(index)?;
    links.delete_address(index, node.kept, 32)
}

/// Deletes the links to the LAN, which would otherwise answer until the kernel frees the namespace.
pub(crate) fn leave_lan(assigned: &Assignment) -> io::Result<()> {
    let mut links = RouteSocket::open()?;
    assigned
        .others
        .iter()
        .filter_map(|it| it.lan.as_ref())
        .try_for_each(|it| links.delete(&it.name))
}

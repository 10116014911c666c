//! The idempotent changes that [`crate::endpoint`] makes to addresses, routes and links.

use std::io;
use std::net::IpAddr;
use std::os::fd::{AsRawFd as _, BorrowedFd};

use futures::TryStreamExt as _;
use netlink_packet_route::address::AddressScope;
use netlink_packet_route::link::{IpVlanMode, LinkAttribute, MacVlanMode};
use netlink_packet_route::route::{RouteAddress, RouteAttribute, RouteScope};
use rtnetlink::{LinkIpVlan, LinkMacVlan, LinkUnspec};
use stead_model::endpoint::{IpNet, LanMode};

use super::routes::route_to;
use super::{LOOPBACK, RouteSocket};
use crate::endpoint::LanLink;

fn ignore(errno: i32, result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.raw_os_error() == Some(errno) { Ok(()) } else { Err(error) })
}

fn route_address(address: IpAddr) -> RouteAddress {
    match address {
        IpAddr::V4(v4) => RouteAddress::Inet(v4),
        IpAddr::V6(v6) => RouteAddress::Inet6(v6),
    }
}

impl RouteSocket {
    pub(crate) fn ensure_address(
        &mut self,
        index: u32,
        address: IpAddr,
        prefix: u8,
    ) -> io::Result<()> {
        ignore(libc::EEXIST, self.add_address(index, address, prefix))
    }

    pub(crate) fn ensure_loopback_address(
        &mut self,
        v4: IpAddr,
        scope: AddressScope,
    ) -> io::Result<()> {
        let added = self.transport.run(async |handle| {
            let mut request = handle.address().add(LOOPBACK, v4, 32);
            request.message_mut().header.scope = scope;
            request.execute().await
        });
        ignore(libc::EEXIST, added)
    }

    pub(crate) fn delete_address(
        &mut self,
        index: u32,
        address: IpAddr,
        prefix: u8,
    ) -> io::Result<()> {
        let deleted = self.transport.run(async |handle| {
            let message = handle.address().add(index, address, prefix).message_mut().clone();
            handle.address().del(message).execute().await
        });
        ignore(libc::EADDRNOTAVAIL, deleted)
    }

    /// Adds or replaces the route to `destination`.
    pub(crate) fn set_route(
        &mut self,
        destination: IpNet,
        link: u32,
        gateway: Option<IpAddr>,
        source: IpAddr,
    ) -> io::Result<()> {
        let mut route = route_to(destination.network(), destination.prefix_len());
        route.attributes.push(RouteAttribute::Oif(link));
        route.attributes.push(RouteAttribute::PrefSource(route_address(source)));
        match gateway {
            Some(gateway) => route.attributes.push(RouteAttribute::Gateway(route_address(gateway))),
            None => route.header.scope = RouteScope::Link,
        }
        self.transport.run(async |handle| handle.route().add(route).replace().execute().await)
    }

    /// Sets the MAC address of a link to its current value, which the kernel treats as a change.
    pub(crate) fn reset_mac(&mut self, index: u32) -> io::Result<()> {
        let found = self.transport.run(async |handle| {
            handle.link().get().match_index(index).execute().try_next().await
        })?;
        let mut change = LinkUnspec::new_with_index(index).build();
        let attributes = found.into_iter().flat_map(|link| link.attributes);
        change.attributes.extend(attributes.filter(|it| matches!(it, LinkAttribute::Address(_))));
        self.change(change)
    }

    /// Creates a link in `namespace` that is down. Its name is `name`, because older kernels reject
    /// one that the host has too.
    pub(crate) fn add_lan(
        &mut self,
        name: &str,
        link: &LanLink,
        mac: [u8; 6],
        namespace: BorrowedFd<'_>,
    ) -> io::Result<()> {
        let parent = self.index(&link.lan.parent)?;
        let mut message = match link.lan.mode {
            LanMode::Macvlan => LinkMacVlan::new(name, parent, MacVlanMode::Bridge)
                .address(mac.to_vec())
                .down()
                .build(),
            LanMode::IpvlanL2 => LinkIpVlan::new(name, parent, IpVlanMode::L2).down().build(),
            LanMode::IpvlanL3 => LinkIpVlan::new(name, parent, IpVlanMode::L3).down().build(),
        };
        message.attributes.push(LinkAttribute::NetNsFd(namespace.as_raw_fd()));
        self.add(message)
    }

    pub(crate) fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        let index = self.index(from)?;
        self.change(LinkUnspec::new_with_index(index).name(to).build())
    }
}

//! The requests of [`crate::floating`].

use std::io;
use std::net::IpAddr;

use futures::TryStreamExt as _;
use netlink_packet_route::address::{
    AddressAttribute, AddressHeaderFlags, AddressMessage, AddressScope, CacheInfo,
};

use super::{LOOPBACK, RouteSocket, link_address};
use crate::floating::LABEL;

impl RouteSocket {
    /// Source selection skips an IPv4 address of host scope, and a deprecated IPv6 address.
    pub(crate) fn add_floating(&mut self, address: IpAddr) -> io::Result<()> {
        self.transport.run(async |handle| {
            let prefix = if address.is_ipv4() { 32 } else { 128 };
            let mut request = handle.address().add(LOOPBACK, address, prefix);
            if address.is_ipv4() {
                request.message_mut().header.scope = AddressScope::Host;
                request.message_mut().attributes.push(AddressAttribute::Label(LABEL.to_owned()));
            } else {
                let mut lifetimes = CacheInfo::default();
                lifetimes.ifa_valid = u32::MAX;
                request.message_mut().attributes.push(AddressAttribute::CacheInfo(lifetimes));
            }
            request.execute().await
        })
    }

    /// Removes an address from `lo`, if it is there.
    pub(crate) fn delete_floating(&mut self, address: IpAddr) -> io::Result<()> {
        let found = self.address_messages()?.into_iter().find(|message| {
            link_address(message).is_some_and(|it| it.index == LOOPBACK && it.address == address)
        });
        let Some(message) = found else { return Ok(()) };
        self.transport.run(async |handle| handle.address().del(message).execute().await)
    }

    /// Lists the global addresses that are not on `lo`, temporary or deprecated.
    pub(crate) fn stable_addresses(&mut self) -> io::Result<Vec<IpAddr>> {
        let stable = |message: &AddressMessage| {
            let (header, address) = (&message.header, link_address(message)?.address);
            // For IPv6, the flag of a secondary address marks a temporary one.
            let brief = AddressHeaderFlags::Secondary | AddressHeaderFlags::Deprecated;
            let is_brief = address.is_ipv6() && header.flags.intersects(brief);
            let is_global = header.index != LOOPBACK && header.scope == AddressScope::Universe;
            (is_global && !is_brief).then_some(address)
        };
        Ok(self.address_messages()?.iter().filter_map(stable).collect())
    }

    fn address_messages(&mut self) -> io::Result<Vec<AddressMessage>> {
        self.transport.run(async |handle| handle.address().get().execute().try_collect().await)
    }
}

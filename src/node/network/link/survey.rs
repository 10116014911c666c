//! Lists the links that have a private or public address.

use std::collections::BTreeMap;
use std::io;

use futures::TryStreamExt as _;
use futures::future::ok;
use netlink_packet_route::address::{AddressHeaderFlags, AddressMessage};
use netlink_packet_route::link::InfoKind;
use stead_model::exposure::{is_private, is_public};

use super::{LOOPBACK, Link, RouteSocket, ignore_missing, link_address};
use crate::host_links::{HostLink, HostLinkAddress, LinkKind};

impl RouteSocket {
    /// Lists the links with a private or public address, by index. The veth links of allocations
    /// have none, so the cost does not grow with their number.
    pub(crate) fn survey(&mut self) -> io::Result<Vec<HostLink>> {
        let found: Vec<(u32, HostLinkAddress)> = self.transport.run(async |handle| {
            let messages = handle.address().get().execute();
            messages.try_filter_map(|message| ok(routable(&message))).try_collect().await
        })?;
        let mut by_index: BTreeMap<u32, Vec<HostLinkAddress>> = BTreeMap::new();
        for (index, address) in found {
            by_index.entry(index).or_default().push(address);
        }
        let mut links = Vec::new();
        for (index, addresses) in by_index {
            let message = self.transport.run(async |handle| {
                handle.link().get().match_index(index).execute().try_next().await
            });
            if let Some(link) = ignore_missing(message)?.map(Link::from) {
                links.push(HostLink { kind: kind(&link), name: link.name, addresses });
            }
        }
        Ok(links)
    }
}

fn routable(message: &AddressMessage) -> Option<(u32, HostLinkAddress)> {
    let found = link_address(message)?;
    let ip = found.address;
    // For IPv6, this flag is `IFA_F_TEMPORARY`.
    let is_temporary = ip.is_ipv6() && message.header.flags.contains(AddressHeaderFlags::Secondary);
    let address = HostLinkAddress { ip, prefix: found.prefix, is_temporary };
    (is_private(ip) || is_public(ip)).then_some((found.index, address))
}

fn kind(link: &Link) -> LinkKind {
    match &link.kind {
        _ if link.index == LOOPBACK => LinkKind::Loopback,
        Some(InfoKind::Bridge) => LinkKind::Bridge,
        Some(InfoKind::Tun | InfoKind::Wireguard) => LinkKind::Tunnel,
        _ => LinkKind::Other,
    }
}

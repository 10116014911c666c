//! Searches routes, and restores that of a subnet.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use futures::TryStreamExt as _;
use futures::future::ok;
use netlink_packet_route::AddressFamily;
use netlink_packet_route::route::{
    RouteAddress, RouteAttribute, RouteHeader, RouteMessage, RouteProtocol, RouteScope, RouteType,
};
use rtnetlink::RouteMessageBuilder;
use stead_model::endpoint::IpNet;

use super::{RouteSocket, output_link};

/// Metric of the route that the kernel creates for an IPv6 address.
const SUBNET_METRIC_V6: u32 = 256;

pub(super) fn route_to(network: IpAddr, prefix: u8) -> RouteMessage {
    match network {
        IpAddr::V4(v4) => {
            RouteMessageBuilder::<Ipv4Addr>::new().destination_prefix(v4, prefix).build()
        }
        IpAddr::V6(v6) => {
            RouteMessageBuilder::<Ipv6Addr>::new().destination_prefix(v6, prefix).build()
        }
    }
}

fn with_gateway(route: &RouteMessage) -> Option<(IpNet, IpAddr)> {
    let (mut to, mut gateway) = (None::<IpAddr>, None::<IpAddr>);
    for attribute in &route.attributes {
        match attribute {
            RouteAttribute::Destination(RouteAddress::Inet(it)) => to = Some((*it).into()),
            RouteAttribute::Destination(RouteAddress::Inet6(it)) => to = Some((*it).into()),
            RouteAttribute::Gateway(RouteAddress::Inet(it)) => gateway = Some((*it).into()),
            RouteAttribute::Gateway(RouteAddress::Inet6(it)) => gateway = Some((*it).into()),
            _ => {}
        }
    }
    // A default route has no destination.
    let subnet = IpNet::new(to.or(gateway)?, route.header.destination_prefix_length).ok()?;
    Some((subnet.trunc(), gateway?))
}

impl RouteSocket {
    /// Returns the index of the link that packets to `address` leave on, unless they are rejected.
    pub(crate) fn link_towards(&mut self, address: IpAddr) -> Option<u32> {
        let query = route_to(address, if address.is_ipv4() { 32 } else { 128 });
        let found =
            self.transport.run(async |handle| handle.route().get(query).execute().try_next().await);
        output_link(&found.ok()??)
    }

    /// Returns the destination and the gateway of each route that has a gateway on `link`.
    pub(crate) fn gateway_routes(&mut self, link: u32) -> io::Result<Vec<(IpNet, IpAddr)>> {
        let select = |route: RouteMessage| {
            ok(with_gateway(&route).filter(|_| output_link(&route) == Some(link)))
        };
        let mut found = Vec::new();
        for family in [AddressFamily::Inet, AddressFamily::Inet6] {
            let mut all = RouteMessage::default();
            all.header.address_family = family;
            found.extend(self.transport.run(async |handle| {
                handle
                    .route()
                    .get(all)
                    .execute()
                    .try_filter_map(select)
                    .try_collect::<Vec<_>>()
                    .await
            })?);
        }
        Ok(found)
    }

    /// Routes a subnet to `link` in the main table, as the kernel does for a new address. Returns
    /// whether the route was missing.
    pub(crate) fn ensure_subnet_route(
        &mut self,
        network: IpAddr,
        prefix: u8,
        link: u32,
    ) -> io::Result<bool> {
        let mut wanted = route_to(network, prefix);
        wanted.attributes.push(RouteAttribute::Oif(link));
        let is_wanted = |route: &RouteMessage| {
            route.header.table == RouteHeader::RT_TABLE_MAIN
                && route.header.destination_prefix_length == prefix
                && wanted.attributes.iter().all(|attribute| route.attributes.contains(attribute))
        };
        let mut all = RouteMessage::default();
        all.header.address_family = wanted.header.address_family;
        let exists = self.transport.run(async |handle| {
            let routes = handle.route().get(all).execute();
            routes.try_fold(false, |found, route| ok(found || is_wanted(&route))).await
        })?;
        if exists {
            return Ok(false);
        }
        (wanted.header.protocol, wanted.header.scope) = (RouteProtocol::Kernel, RouteScope::Link);
        if network.is_ipv6() {
            wanted.attributes.push(RouteAttribute::Priority(SUBNET_METRIC_V6));
        }
        self.transport.run(async |handle| handle.route().add(wanted).replace().execute().await)?;
        Ok(true)
    }

    /// Returns whether `matches` holds for the network and prefix length of a route that delivers
    /// packets of the IP version of `family`, except into the link `ignored`. The host's own addresses
    /// count.
    pub(crate) fn has_route(
        &mut self,
        family: IpAddr,
        ignored: Option<u32>,
        matches: impl Fn(IpAddr, u8) -> bool,
    ) -> io::Result<bool> {
        let is_match = move |route: &RouteMessage| {
            let prefix = route.header.destination_prefix_length;
            matches!(route.header.kind, RouteType::Unicast | RouteType::Local)
                && (ignored.is_none() || output_link(route) != ignored)
                && route.attributes.iter().any(|attribute| match attribute {
                    RouteAttribute::Destination(RouteAddress::Inet(to)) => {
                        matches((*to).into(), prefix)
                    }
                    RouteAttribute::Destination(RouteAddress::Inet6(to)) => {
                        matches((*to).into(), prefix)
                    }
                    _ => false,
                })
        };
        let mut all = RouteMessage::default();
        all.header.address_family = route_to(family, 0).header.address_family;
        self.transport.run(async |handle| {
            let routes = handle.route().get(all);
            routes.execute().try_fold(false, |found, route| ok(found || is_match(&route))).await
        })
    }
}

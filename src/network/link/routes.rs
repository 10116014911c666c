//! Searches the IPv4 routes of all tables.

use std::io;
use std::net::Ipv4Addr;

use futures::TryStreamExt as _;
use futures::future::ok;
use netlink_packet_route::route::{RouteAddress, RouteAttribute, RouteMessage, RouteType};
use rtnetlink::RouteMessageBuilder;

use super::RouteSocket;

impl RouteSocket {
    /// Returns whether `matches` holds for the network and prefix length of a route that delivers
    /// packets. The host's own addresses count.
    pub(crate) fn has_route(&mut self, matches: fn(Ipv4Addr, u8) -> bool) -> io::Result<bool> {
        let is_match = move |route: &RouteMessage| {
            let prefix = route.header.destination_prefix_length;
            matches!(route.header.kind, RouteType::Unicast | RouteType::Local)
                && route.attributes.iter().any(|attribute| {
                    matches!(
                        attribute,
                        RouteAttribute::Destination(RouteAddress::Inet(network))
                            if matches(*network, prefix)
                    )
                })
        };
        self.transport.run(async |handle| {
            let routes = handle.route().get(RouteMessageBuilder::<Ipv4Addr>::new().build());
            routes.execute().try_fold(false, |found, route| ok(found || is_match(&route))).await
        })
    }
}

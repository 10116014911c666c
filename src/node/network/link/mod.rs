//! Links, addresses and routes over rtnetlink(7), in the network namespace of the thread that
//! opened the socket. Every call blocks until the kernel has responded.

mod endpoint;
mod floating;
mod routes;
mod survey;
#[cfg(test)]
mod tests;
mod transport;

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::{AsRawFd as _, BorrowedFd};

use futures::TryStreamExt as _;
use futures::future::ok;
use netlink_packet_route::address::{AddressAttribute, AddressHeaderFlags, AddressMessage};
use netlink_packet_route::link::{
    InfoBridgePort, InfoData, InfoKind, InfoPortData, InfoVeth, LinkAttribute, LinkFlags, LinkInfo,
    LinkMessage,
};
use netlink_packet_route::route::{RouteAttribute, RouteHeader, RouteMessage};
use rtnetlink::{
    LinkBridge, LinkBridgePort, LinkUnspec, LinkVeth, LinkWireguard, RouteMessageBuilder,
};

use self::transport::Transport;

/// Index of `lo` in every namespace.
pub(crate) const LOOPBACK: u32 = 1;

/// A network link as reported by the kernel.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub(crate) struct Link {
    pub(crate) index: u32,
    pub(crate) name: String,
    /// `None` for physical links and loopback.
    pub(crate) kind: Option<InfoKind>,
    /// Index of the bridge that the link is attached to.
    pub(crate) master: Option<u32>,
    pub(crate) mtu: u32,
    /// The operational state is up (RFC 2863). It lags slightly behind the carrier.
    pub(crate) is_running: bool,
    /// The administrative state is up.
    pub(crate) is_up: bool,
    pub(crate) has_hairpin: bool,
}

/// An address assigned to a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LinkAddress {
    pub(crate) index: u32,
    pub(crate) address: IpAddr,
    pub(crate) prefix: u8,
}

/// Parameters of a new veth pair.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Veth<'a> {
    /// Name of the host end.
    pub(crate) name: &'a str,
    /// Index of the bridge to attach the host end to.
    pub(crate) bridge: u32,
    pub(crate) mtu: u32,
    /// Name of the peer end.
    pub(crate) peer: &'a str,
    /// MAC address of the peer end.
    pub(crate) mac: [u8; 6],
    /// Namespace in which the peer end is created.
    pub(crate) namespace: BorrowedFd<'a>,
}

/// An rtnetlink connection.
#[derive(Debug)]
pub(crate) struct RouteSocket {
    transport: Transport,
}

impl RouteSocket {
    pub(crate) fn open() -> io::Result<Self> {
        Ok(Self { transport: Transport::open()? })
    }

    /// Returns the link with this name, if it exists.
    pub(crate) fn find(&mut self, name: &str) -> io::Result<Option<Link>> {
        let found = self
            .transport
            .run(async |handle| handle.link().get().match_name(name).execute().try_next().await);
        Ok(ignore_missing(found)?.map(Link::from))
    }

    /// Returns the index of the named link. Fails with ENODEV if it does not exist.
    pub(crate) fn index(&mut self, name: &str) -> io::Result<u32> {
        let found = self.find(name)?;
        found.map(|link| link.index).ok_or_else(|| io::Error::from_raw_os_error(libc::ENODEV))
    }

    /// Lists all links in the namespace.
    pub(crate) fn all(&mut self) -> io::Result<Vec<Link>> {
        self.transport.run(async |handle| {
            handle.link().get().execute().map_ok(Link::from).try_collect().await
        })
    }

    /// Lists all IP addresses in the namespace.
    pub(crate) fn addresses(&mut self) -> io::Result<Vec<LinkAddress>> {
        self.transport.run(async |handle| {
            let messages = handle.address().get().execute();
            messages.try_filter_map(|message| ok(link_address(&message))).try_collect().await
        })
    }

    /// Returns the index of the IPv4 default route's link, if there is a default route.
    pub(crate) fn default_link(&mut self) -> io::Result<Option<u32>> {
        self.transport.run(async |handle| {
            let routes = handle.route().get(RouteMessageBuilder::<Ipv4Addr>::new().build());
            let keep_first =
                |first: Option<u32>, route| ok(first.or_else(|| default_route_link(&route)));
            routes.execute().try_fold(None, keep_first).await
        })
    }

    /// Returns the MTU of [`Self::default_link`].
    pub(crate) fn default_mtu(&mut self) -> io::Result<Option<u32>> {
        let Some(index) = self.default_link()? else { return Ok(None) };
        Ok(self.all()?.into_iter().find(|link| link.index == index).map(|link| link.mtu))
    }

    /// Creates a bridge that is down. The explicit MAC address keeps it from changing as ports are
    /// added and removed.
    pub(crate) fn add_bridge(&mut self, name: &str, mac: [u8; 6]) -> io::Result<()> {
        self.add(LinkBridge::new(name).address(mac.to_vec()).down().build())
    }

    /// Creates a WireGuard link. Fails with EOPNOTSUPP if the kernel lacks the module.
    pub(crate) fn add_wireguard(&mut self, name: &str) -> io::Result<()> {
        self.add(LinkWireguard::new(name).build())
    }

    /// Creates a veth pair whose host end is up and attached to the bridge. The kernel cannot bring
    /// the peer up in the same request.
    pub(crate) fn add_veth(&mut self, veth: &Veth<'_>) -> io::Result<()> {
        // By default, the kernel creates queues for each CPU, and then waits for an RCU grace
        // period to disable all but one.
        let peer = LinkUnspec::new_with_name(veth.peer)
            .append_extra_attribute(LinkAttribute::NumTxQueues(1))
            .append_extra_attribute(LinkAttribute::NumRxQueues(1))
            .mtu(veth.mtu)
            .setns_by_fd(veth.namespace.as_raw_fd())
            .address(veth.mac.to_vec())
            .build();
        let pair = LinkVeth::new(veth.name, veth.peer)
            .set_info_data(InfoData::Veth(InfoVeth::Peer(peer)))
            .append_extra_attribute(LinkAttribute::NumTxQueues(1))
            .append_extra_attribute(LinkAttribute::NumRxQueues(1))
            .mtu(veth.mtu)
            .controller(veth.bridge)
            .up();
        self.add(pair.build())
    }

    /// Attaches a link to a bridge.
    pub(crate) fn set_master(&mut self, port: &str, bridge: u32) -> io::Result<()> {
        self.change(LinkUnspec::new_with_name(port).controller(bridge).build())
    }

    /// Enables hairpin mode on a bridge port. A namespace needs it to reach its own published port
    /// when `br_netfilter` applies DNAT inside the bridge.
    pub(crate) fn enable_hairpin(&mut self, port: &str) -> io::Result<()> {
        // Index 0 makes the kernel look the link up by name.
        self.change(LinkBridgePort::new(0).name(port).hairpin(true).build())
    }

    /// Sets the MTU. A bridge recomputes its MTU from its ports unless it was set after creation.
    pub(crate) fn set_mtu(&mut self, index: u32, mtu: u32) -> io::Result<()> {
        self.change(LinkUnspec::new_with_index(index).mtu(mtu).build())
    }

    pub(crate) fn up(&mut self, index: u32) -> io::Result<()> {
        self.change(LinkUnspec::new_with_index(index).up().build())
    }

    /// Deletes a link if it exists.
    pub(crate) fn delete(&mut self, name: &str) -> io::Result<()> {
        let link = LinkUnspec::new_with_name(name).build();
        ignore_missing(
            self.transport.run(async |handle| handle.link().del_with_message(link).execute().await),
        )
    }

    /// Adds an address, skipping IPv6 duplicate address detection.
    pub(crate) fn add_address(
        &mut self,
        index: u32,
        address: IpAddr,
        prefix: u8,
    ) -> io::Result<()> {
        self.transport.run(async |handle| {
            let mut request = handle.address().add(index, address, prefix);
            request.message_mut().header.flags.set(AddressHeaderFlags::Nodad, address.is_ipv6());
            request.execute().await
        })
    }

    /// Adds a default route through `gateway`.
    pub(crate) fn add_default_route(&mut self, gateway: IpAddr) -> io::Result<()> {
        let route = match gateway {
            IpAddr::V4(gateway) => RouteMessageBuilder::<Ipv4Addr>::new().gateway(gateway).build(),
            IpAddr::V6(gateway) => RouteMessageBuilder::<Ipv6Addr>::new().gateway(gateway).build(),
        };
        self.transport.run(async |handle| handle.route().add(route).execute().await)
    }

    fn add(&mut self, link: LinkMessage) -> io::Result<()> {
        self.transport.run(async |handle| handle.link().add(link).execute().await)
    }

    fn change(&mut self, link: LinkMessage) -> io::Result<()> {
        self.transport.run(async |handle| handle.link().change(link).execute().await)
    }
}

/// Turns "no such device" into an empty result.
fn ignore_missing<T: Default>(result: io::Result<T>) -> io::Result<T> {
    match result {
        Err(error) if error.raw_os_error() == Some(libc::ENODEV) => Ok(T::default()),
        result => result,
    }
}

impl From<LinkMessage> for Link {
    fn from(message: LinkMessage) -> Self {
        let mut link = Self {
            index: message.header.index,
            name: String::new(),
            kind: None,
            master: None,
            mtu: 0,
            is_running: message.header.flags.contains(LinkFlags::Running),
            is_up: message.header.flags.contains(LinkFlags::Up),
            has_hairpin: false,
        };
        for attribute in message.attributes {
            match attribute {
                LinkAttribute::IfName(name) => link.name = name,
                LinkAttribute::Controller(index) => link.master = Some(index),
                LinkAttribute::Mtu(mtu) => link.mtu = mtu,
                LinkAttribute::LinkInfo(infos) => {
                    link.has_hairpin = infos.iter().any(|info| {
                        matches!(info, LinkInfo::PortData(InfoPortData::BridgePort(port))
                            if port.contains(&InfoBridgePort::HairpinMode(true)))
                    });
                    link.kind = infos.into_iter().find_map(|info| match info {
                        LinkInfo::Kind(kind) => Some(kind),
                        _ => None,
                    });
                }
                _ => {}
            }
        }
        link
    }
}

/// Prefers `IFA_LOCAL`, because `IFA_ADDRESS` is the remote end on a point-to-point link.
fn link_address(message: &AddressMessage) -> Option<LinkAddress> {
    let (mut local, mut other) = (None, None);
    for attribute in &message.attributes {
        match attribute {
            AddressAttribute::Local(address) => local = Some(*address),
            AddressAttribute::Address(address) => other = Some(*address),
            _ => {}
        }
    }
    let (index, prefix) = (message.header.index, message.header.prefix_len);
    Some(LinkAddress { index, address: local.or(other)?, prefix })
}

/// Returns the index of the output link if `route` is a default route of the main table.
fn default_route_link(route: &RouteMessage) -> Option<u32> {
    let header = &route.header;
    if header.table != RouteHeader::RT_TABLE_MAIN || header.destination_prefix_length != 0 {
        return None;
    }
    output_link(route)
}

fn output_link(route: &RouteMessage) -> Option<u32> {
    route.attributes.iter().find_map(|attribute| match attribute {
        RouteAttribute::Oif(index) => Some(*index),
        _ => None,
    })
}

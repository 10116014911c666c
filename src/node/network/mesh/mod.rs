//! The link of the mesh, and the routing that sends traffic for other nodes into it.
//!
//! The link has no address. Packets keep the host and bridge addresses that they have without a
//! mesh, so open connections survive when it is turned on or off.
//!
//! - `plan` and `table` are pure, and define the policy rules, the routes and the nftables table.
//! - `policy` installs rules and routes, and [`device`] has the system calls of a user-space tunnel.
//!
//! This module knows no keys and moves no packets. The crate `stead-mesh` calls it. Every call
//! blocks, and acts in the network namespace of the calling thread.

mod changes;
pub mod device;
mod masqueraded;
mod plan;
mod policy;
pub(crate) mod table;

use std::io;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};

pub use changes::{Change, Changes};
use netlink_packet_route::link::InfoKind;
use nix::sys::socket::SockProtocol;
pub use plan::{Destination, Prefix, Topology};

use crate::drift::Repairs;
use crate::link::RouteSocket;
use crate::nfnetlink::Netlink;
use crate::nftables::Nftables;

/// Name of the link.
pub const LINK: &str = "stead-wg";
/// Name of the `inet` table.
pub(crate) const TABLE: &str = "mesh-stead";

/// Locks the table that this process has installed, which [`crate::interim_rules`] copies.
pub(crate) fn installed_table() -> MutexGuard<'static, Option<table::Table>> {
    static INSTALLED: Mutex<Option<table::Table>> = Mutex::new(None);
    INSTALLED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Kind of the link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The kernel's WireGuard device.
    Wireguard,
    /// A persistent TUN device, which drops all packets while no process is attached.
    Tun,
}

/// The existing link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MeshLink {
    /// Its kind.
    pub kind: Kind,
    /// Its MTU.
    pub mtu: u32,
    index: u32,
}

/// Netlink connections that manage the link, its routing and its table.
#[derive(Debug)]
pub struct Routing {
    links: RouteSocket,
    policy: Netlink,
    nftables: Nftables,
    /// The topology that the table was last written for.
    installed: Option<Topology>,
    /// The topology of the last complete [`Self::route`].
    routed: Option<Topology>,
    repairs: Repairs,
}

impl Routing {
    /// Opens the connections, and changes nothing.
    pub fn open() -> io::Result<Self> {
        Ok(Self {
            links: RouteSocket::open()?,
            policy: Netlink::open_for(SockProtocol::NetlinkRoute)?,
            nftables: Nftables::open(TABLE.to_owned())?,
            installed: None,
            routed: None,
            repairs: Repairs::default(),
        })
    }

    /// Returns the link, if it exists.
    pub fn link(&mut self) -> io::Result<Option<MeshLink>> {
        let Some(link) = self.links.find(LINK)? else { return Ok(None) };
        let kind = match link.kind {
            Some(InfoKind::Wireguard) => Kind::Wireguard,
            Some(InfoKind::Tun) => Kind::Tun,
            Some(_) | None => return Err(io::Error::other("another kind of link has this name")),
        };
        Ok(Some(MeshLink { kind, mtu: link.mtu, index: link.index }))
    }

    /// Creates the link, and replaces an existing one.
    pub fn create_link(&mut self, kind: Kind) -> io::Result<MeshLink> {
        self.links.delete(LINK)?;
        match kind {
            Kind::Wireguard => self.links.add_wireguard(LINK)?,
            Kind::Tun => drop(device::open_tun()?),
        }
        // No link-local address, whose multicast has no peer to go to. IPv6 may be missing.
        let mode = format!("/proc/sys/net/ipv6/conf/{LINK}/addr_gen_mode");
        std::fs::write(mode, "1").unwrap_or_default();
        self.link()?.ok_or_else(|| io::Error::from_raw_os_error(libc::ENODEV))
    }

    /// Sets the MTU and brings the link up.
    pub fn raise_link(&mut self, link: MeshLink, mtu: u32) -> io::Result<()> {
        if link.mtu != mtu {
            self.links.set_mtu(link.index, mtu)?;
        }
        self.links.up(link.index)
    }

    /// Returns the addresses of all links.
    pub fn local_addresses(&mut self) -> io::Result<Vec<IpAddr>> {
        Ok(self.links.addresses()?.into_iter().map(|found| found.address).collect())
    }

    /// Returns the MTU of the IPv4 default route's link.
    pub fn default_mtu(&mut self) -> io::Result<Option<u32>> {
        self.links.default_mtu()
    }

    /// Installs the table, the routes and the rules, and leaves those alone that are correct.
    pub fn route(&mut self, link: MeshLink, topology: &Topology) -> io::Result<()> {
        let lacks_table = self.installed.as_ref() != Some(topology);
        if lacks_table {
            let table = table::table(topology);
            self.nftables.put_mesh(&table)?;
            *installed_table() = Some(table);
            self.installed = Some(topology.clone());
        }
        let current = policy::routes(&mut self.policy)?;
        let hosts = topology.peer_hosts.iter().map(|to| to.prefix);
        let added = hosts.filter(|host| current.iter().all(|route| route.prefix != *host));
        let added: Vec<IpAddr> = added.map(|host| host.network).collect();
        if !added.is_empty()
            && let Err(error) = masqueraded::pin(&added)
        {
            tracing::warn!(%error, "mesh: failed to keep the tasks' open connections to a new peer");
        }
        let routes = plan::routes(topology, link.index);
        policy::sync_routes(&mut self.policy, &current, &routes)?;
        let lacks_rules = policy::sync_rules(&mut self.policy, &plan::rules(topology))?;
        let now = stead_sys::clock::monotonic();
        self.repairs.expire(now);
        let is_same = self.routed.replace(topology.clone()).as_ref() == Some(topology);
        if is_same && (lacks_table || lacks_rules || current.len() < routes.len()) {
            self.repairs.record("the link, routing or nftables table of the mesh", now);
        }
        Ok(())
    }

    /// Returns a description if another program keeps undoing [`Self::route`].
    pub fn contested(&self) -> Option<String> {
        self.repairs.faults().next()
    }

    /// Makes the next [`Self::route`] rewrite the table.
    pub fn distrust_table(&mut self) {
        self.installed = None;
    }

    /// Removes the rules, the link with its routes, and the table. Continues after a failure.
    pub fn remove(&mut self) -> io::Result<()> {
        self.installed = None;
        *installed_table() = None;
        let rules = policy::sync_rules(&mut self.policy, &plan::Rules::new());
        let table = self.nftables.delete(TABLE);
        self.links.delete(LINK).and(rules).and(table)
    }

    /// Subscribes to the changes that may need a repair. Needs a runtime.
    pub fn watch(&self) -> io::Result<Changes> {
        Changes::open(self.nftables.port()?)
    }
}

/// Returns whether the host can use IPv6.
pub fn has_ipv6() -> bool {
    crate::sysctl::has_ipv6()
}

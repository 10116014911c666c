//! Lists the ports that answer on the host's public addresses, for `doctor`.
//!
//! It reads the kernel's sockets and stead's tables, so it needs no running agent. Other firewalls
//! are not evaluated.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;

use stead_model::exposure::is_public;

use super::host_links::HostLink;
use super::nftables::Nftables;
use super::rules::{self, Family};
use super::types::Protocol;
use super::{NetworkConfig, cni, filter, iptables, port_owner, undeclared};

/// A port that any client can reach.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PublicPort {
    /// Protocols that it answers for.
    pub protocols: BTreeSet<Protocol>,
    /// Public addresses that it answers on.
    pub addresses: BTreeSet<IpAddr>,
    /// Whether it is forwarded to an allocation on the bridge or in a CNI network.
    pub is_published: bool,
}

/// Returns the host's public addresses.
pub fn public_addresses() -> io::Result<Vec<IpAddr>> {
    let links = super::host_links()?;
    Ok(links.iter().flat_map(HostLink::stable_addresses).filter(|ip| is_public(*ip)).collect())
}

/// Returns the ports that answer on any of the `public` addresses, by number. Needs root.
pub fn public_ports(
    config: &NetworkConfig,
    public: &[IpAddr],
) -> io::Result<BTreeMap<u16, PublicPort>> {
    Ok(survey(config, public, &BTreeSet::new())?.ports)
}

/// The result of [`survey`].
#[derive(Debug)]
pub struct Survey {
    /// The public ports by number.
    pub ports: BTreeMap<u16, PublicPort>,
    /// Port and inode number of the host's sockets among them.
    pub sockets: BTreeSet<(u16, u64)>,
    /// Whether the rules of [`undeclared`] are installed.
    pub tags_packets: bool,
}

/// Like [`public_ports`]. `filtered` has the inode numbers of the sockets that drop tagged packets.
pub fn survey(
    config: &NetworkConfig,
    public: &[IpAddr],
    filtered: &BTreeSet<u64>,
) -> io::Result<Survey> {
    let mut nftables = Nftables::open(rules::table_name(&config.bridge))?;
    let entries = nftables.filter_entries(&config.filter_table())?;
    let mut found: BTreeMap<u16, PublicPort> = BTreeMap::new();
    let mut add = |protocol: Protocol, address: IpAddr, port: u16, is_published: bool| {
        if filter::admits_anyone(&entries, address, port) {
            let entry = found.entry(port).or_default();
            entry.protocols.insert(protocol);
            entry.addresses.insert(address);
            entry.is_published |= is_published;
        }
    };
    for element in nftables.redirects()? {
        let is_v4 = element.map.family == Family::V4;
        let covers =
            |ip: &&IpAddr| element.address.map_or_else(|| ip.is_ipv4() == is_v4, |at| at == **ip);
        for address in public.iter().filter(covers) {
            add(element.map.protocol, *address, element.port, true);
        }
    }
    let attachments = cni::Runtime::new(cni::Settings::default(), config).copies();
    for mapping in attachments.iter().flat_map(|attachment| &attachment.port_mappings) {
        for address in public.iter().filter(|ip| mapping.host_ip.is_none_or(|at| at == **ip)) {
            add(mapping.protocol, *address, mapping.host_port, true);
        }
    }
    let (tags_packets, mut sockets) = (entries.contains(&undeclared::INSTALLED), BTreeSet::new());
    for protocol in [Protocol::Tcp, Protocol::Udp] {
        for port_owner::Row { address: bound, port, inode, .. } in port_owner::listeners(protocol) {
            let is_declared = entries.contains(&filter::Entry::port(filter::Set::Declared, port));
            if tags_packets && !is_declared && filtered.contains(&inode) {
                continue;
            }
            let covers = |ip: &&IpAddr| {
                bound == **ip || (bound.is_unspecified() && (bound.is_ipv6() || ip.is_ipv4()))
            };
            for address in public.iter().filter(covers) {
                add(protocol, *address, port, false);
                sockets.insert((port, inode));
            }
        }
    }
    sockets.retain(|(port, _)| found.contains_key(port));
    Ok(Survey { ports: found, sockets, tags_packets })
}

/// Returns the ports on which the `sockets`, given by inode number, listen on all addresses or on a
/// public one. UDP sockets in the kernel's ephemeral range are left out, because clients have them too.
pub fn listening_ports(sockets: &BTreeSet<u64>) -> BTreeSet<u16> {
    /// The defaults of Tailscale and WireGuard.
    const VPN_PORTS: [u16; 2] = [41_641, 51_820];
    let is_server = |port: u16| !(32_768..61_000).contains(&port) || VPN_PORTS.contains(&port);
    let udp = port_owner::listeners(Protocol::Udp).into_iter().filter(|it| is_server(it.port));
    let own = port_owner::listeners(Protocol::Tcp)
        .into_iter()
        .chain(udp)
        .filter(|it| sockets.contains(&it.inode));
    own.filter(|it| it.address.is_unspecified() || is_public(it.address))
        .map(|it| it.port)
        .collect()
}

/// Returns the filter tables of all iptables backends, in the format of `iptables -S`.
pub fn iptables_listings() -> Vec<String> {
    iptables::listings(true).map(|(_, listing)| listing).collect()
}

//! Turns the feed into the desired state of one node's tunnel.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use stead_model::NodeId;
use stead_model::exposure::{is_private, is_public};
use stead_network::host_links::{HostLink, HostLinkAddress, LinkKind};
use stead_sys::sort::Order as _;

use super::{Catalog, Member, Settings};
use crate::{Peer, PrivateKey, TunnelConfig};

/// Private addresses with a common prefix of this length are probably in one routed network.
const SITE_PREFIX_V4: u8 = 16;
const SITE_PREFIX_V6: u8 = 48;

/// A node, and its knowledge of the paths to the others.
#[derive(Debug, Clone, Copy)]
pub struct Host<'a> {
    /// ID of the node.
    pub id: &'a NodeId,
    /// Its `mesh` block.
    pub settings: &'a Settings,
    /// Its links.
    pub links: &'a [HostLink],
    /// The addresses at which it reaches the servers.
    pub servers: &'a [IpAddr],
    /// The endpoint of the last session with each peer, which is the only way to one behind NAT.
    pub learned: &'a BTreeMap<NodeId, SocketAddr>,
}

/// Returns the state of the tunnel, or `None` if the node needs none.
pub fn tunnel_config(host: Host<'_>, key: &PrivateKey, feed: &Catalog) -> Option<TunnelConfig> {
    let own = feed.member(host.id).filter(|_| host.settings.enabled)?;
    // Another agent on this host is reached without a tunnel.
    let is_remote = |member: &&Member| {
        member.id != own.id && !member.addresses.iter().all(|address| host.has(*address))
    };
    let peer = |member: &Member| Peer {
        node_id: member.id.to_string(),
        public_key: member.public_key,
        endpoints: host.candidates(member),
        addresses: member.addresses.clone(),
        subnets: member.subnets.clone(),
    };
    let peers: Vec<Peer> = feed.members.iter().filter(is_remote).map(peer).collect();
    (!peers.is_empty()).then(|| TunnelConfig {
        private_key: key.clone(),
        port: host.settings.port,
        addresses: own.addresses.clone(),
        subnets: own.subnets.clone(),
        bypass_ports: feed.bypass_ports.clone(),
        mtu: host.settings.mtu,
        backend: host.settings.backend,
        peers,
    })
}

impl Host<'_> {
    fn has(&self, address: IpAddr) -> bool {
        self.links.iter().any(|link| link.has(address))
    }

    /// Returns the endpoints of `member`, the most promising one first.
    fn candidates(&self, member: &Member) -> Vec<SocketAddr> {
        let learned = self.learned.get(&member.id).copied();
        let mut all = member.endpoints.clone();
        all.retain(|endpoint| Some(*endpoint) != learned && !self.has(endpoint.ip()));
        all.order_by_key(|endpoint| (self.rank(endpoint.ip()), endpoint.is_ipv6()));
        learned.into_iter().chain(all).collect()
    }

    fn rank(&self, address: IpAddr) -> u8 {
        let is_near = |prefix: fn(&HostLinkAddress) -> u8| {
            let links = self.links.iter().filter(|link| link.kind != LinkKind::Loopback);
            let mut own = links.flat_map(|link| &link.addresses);
            own.any(|own| IpNet::new(own.ip, prefix(own)).is_ok_and(|net| net.contains(&address)))
        };
        let site = |own: &HostLinkAddress| {
            if own.ip.is_ipv4() { SITE_PREFIX_V4 } else { SITE_PREFIX_V6 }
        };
        if self.servers.contains(&address) {
            0
        } else if is_private(address) && is_near(|own| own.prefix) {
            1
        } else if is_private(address) && is_near(site) {
            2
        } else if is_public(address) {
            3
        } else {
            4
        }
    }
}

//! A node's announcement, and the selection of its addresses.
//!
//! Pure: no I/O, clock or randomness.

use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use stead_model::exposure::{is_private, is_public};
use stead_network::host_links::{HostLink, LinkKind};

use crate::PublicKey;

/// Maximum number of a node's addresses, and of its endpoints.
const MAX_ADDRESSES: usize = 16;
const MAX_SUBNETS: usize = 2;
const MAX_REASON_BYTES: usize = 256;

/// A node's request to the leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announcement {
    /// Whether the node was installed with the mesh as its default.
    pub is_on_by_default: bool,
    /// The node's part in the mesh, or the reason why it takes none.
    pub offer: Result<Offer, String>,
}

/// The key and the addresses with which a node joins the mesh.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// Its key.
    pub public_key: PublicKey,
    /// Creation time of the key, in Unix seconds.
    pub key_created_at: i64,
    /// The cluster's generation when the key was created.
    pub generation: u64,
    /// The endpoints at which it may be reachable.
    pub endpoints: Vec<SocketAddr>,
    /// The host addresses at which its ports are advertised.
    pub addresses: Vec<IpAddr>,
    /// The subnets of its bridge.
    pub subnets: Vec<IpNet>,
}

impl Announcement {
    /// Returns the reason why the leader must not store this announcement, if there is one.
    pub fn refusal(&self) -> Option<String> {
        let offer = match &self.offer {
            Ok(offer) => offer,
            Err(reason) if reason.len() <= MAX_REASON_BYTES => return None,
            Err(_) => {
                return Some(format!("expected a reason of at most {MAX_REASON_BYTES} bytes"));
            }
        };
        if offer.addresses.is_empty()
            || offer.addresses.len().max(offer.endpoints.len()) > MAX_ADDRESSES
            || offer.subnets.len() > MAX_SUBNETS
        {
            return Some(format!(
                "expected 1 to {MAX_ADDRESSES} addresses, and at most {MAX_ADDRESSES} endpoints \
                 and {MAX_SUBNETS} subnets"
            ));
        }
        let endpoints = offer.endpoints.iter().map(SocketAddr::ip);
        let invalid = offer.addresses.iter().copied().chain(endpoints).find(|ip| !is_routable(*ip));
        invalid.map(|ip| format!("invalid address {ip}: expected a private or public address"))
    }
}

fn is_routable(address: IpAddr) -> bool {
    address == address.to_canonical() && (is_private(address) || is_public(address))
}

/// Returns whether `address` is on a link of Tailscale. Its firewall drops packets from such an
/// address that arrive on another link, so the mesh cannot carry them.
pub fn is_on_tailscale(address: IpAddr, links: &[HostLink]) -> bool {
    links.iter().any(|link| link.name.starts_with("tailscale") && link.has(address))
}

/// Selects the host addresses that other nodes reach through the mesh. `advertised` are those of
/// the node's host networks, the default one first.
///
/// The mesh must not carry the packets of a VPN that carries the mesh, so a node announces either
/// its VPN addresses or its other ones. The address of a container bridge exists on many hosts.
pub fn host_addresses(advertised: &[IpAddr], links: &[HostLink]) -> Vec<IpAddr> {
    let Some(&default) = advertised.first().filter(|ip| is_routable(**ip)) else {
        return Vec::new();
    };
    let link = |ip: IpAddr| links.iter().find(|link| link.has(ip));
    let is = |kind: LinkKind, ip: IpAddr| link(ip).is_some_and(|link| link.kind == kind);
    let is_selected = |&ip: &IpAddr| {
        is_routable(ip)
            && !is_on_tailscale(ip, links)
            && is(LinkKind::Tunnel, ip) == is(LinkKind::Tunnel, default)
            && (!is(LinkKind::Bridge, ip) || is_public(ip) || link(ip) == link(default))
    };
    distinct(advertised.iter().copied().filter(is_selected))
}

/// Returns the endpoints of a node with `addresses`. `rpc` is the address that its server
/// advertises, which may be that of a NAT in front of it.
pub fn endpoints(
    addresses: &[IpAddr],
    rpc: Option<IpAddr>,
    links: &[HostLink],
    port: u16,
) -> Vec<SocketAddr> {
    let is_foreign = |ip: &IpAddr| is_routable(*ip) && !links.iter().any(|link| link.has(*ip));
    let all = distinct(addresses.iter().copied().chain(rpc.filter(is_foreign)));
    all.into_iter().map(|ip| SocketAddr::new(ip, port)).collect()
}

fn distinct(addresses: impl Iterator<Item = IpAddr>) -> Vec<IpAddr> {
    let mut all = Vec::new();
    for address in addresses {
        if all.len() < MAX_ADDRESSES && !all.contains(&address) {
            all.push(address);
        }
    }
    all
}

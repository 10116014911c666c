//! The decisions of the mesh's control plane.
//!
//! ```text
//! node ──Announcement──▶ leader: Record per node ──Directory──▶ Catalog ──▶ node: TunnelConfig
//! ```
//!
//! - `offer` selects the addresses that a node announces.
//! - `directory` decides whether the mesh is on, and which node owns an address or a subnet.
//! - `keys` rotates a node's key, and `peers` turns the feed into the state of its tunnel.
//!
//! Pure: no I/O, clock or randomness.

mod directory;
mod keys;
mod offer;
mod peers;
#[cfg(test)]
mod tests;

use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
pub use stead_config::mesh::MeshConfig as Settings;
use stead_model::NodeId;

pub use self::directory::{ClusterSettings, Directory, Entry, MAX_MEMBERS, Record, Roster};
pub use self::keys::{Key, Keys};
pub use self::offer::{Announcement, Offer, endpoints, host_addresses, is_on_tailscale};
pub use self::peers::{Host, tunnel_config};
use crate::PublicKey;

/// A fault and its fix.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// The fault. It does not name the node that has it.
    pub message: String,
    /// The fix.
    pub hint: String,
}

impl Problem {
    /// Builds a problem.
    pub fn new(message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self { message: message.into(), hint: hint.into() }
    }
}

/// A node of the mesh. No two share a key, an address or a subnet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// ID of the node.
    pub id: NodeId,
    /// Name of the node.
    pub name: String,
    /// Whether its agent has missed its heartbeat. Its tasks may still run.
    pub is_down: bool,
    /// Its current key.
    pub public_key: PublicKey,
    /// The endpoints at which it may be reachable.
    pub endpoints: Vec<SocketAddr>,
    /// The host addresses that it owns. Never empty.
    pub addresses: Vec<IpAddr>,
    /// The bridge subnets that it owns.
    pub subnets: Vec<IpNet>,
}

/// The leader's view of the mesh for one node. The default means that the mesh is off.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Catalog {
    /// Whether the node must keep `recorded` current.
    pub needs_announcement: bool,
    /// The node's last announcement.
    pub recorded: Option<Announcement>,
    /// All members, including the node if it is one.
    pub members: Vec<Member>,
    /// The node's conflicts with others.
    pub problems: Vec<Problem>,
    /// See [`ClusterSettings::generation`].
    pub generation: u64,
    /// TCP ports that stay outside the mesh.
    pub bypass_ports: Vec<u16>,
}

impl Catalog {
    /// Returns the member with this ID.
    pub fn member(&self, id: &NodeId) -> Option<&Member> {
        self.members.iter().find(|member| member.id == *id)
    }
}

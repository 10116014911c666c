//! The decisions of the mesh's control plane.
//!
//! ```text
//! node ──Announcement──▶ leader: Record per node ──Directory──▶ Catalog ──▶ node: TunnelConfig
//! ```
//!
//! - `offer` selects the addresses that a node announces.
//! - `directory` decides whether the mesh is on, and which node owns an address or a subnet.
//! - `keys` rotates a node's key, and `peers` turns the catalog into the state of its tunnel.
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
use stead_model::NodeId;

pub use self::directory::{ClusterSettings, Directory, Entry, MAX_MEMBERS, Record, Roster};
pub use self::keys::{Key, Keys};
pub use self::offer::{Announcement, Offer, endpoints, host_addresses, is_on_tailscale};
pub use self::peers::{Host, tunnel_config};
use crate::{Backend, DEFAULT_PORT, PublicKey};

/// The `mesh` block of an agent's configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Whether this node takes part while the cluster's mesh is on.
    pub enabled: bool,
    /// UDP port.
    pub port: u16,
    /// The endpoint that other nodes dial, instead of the node's addresses.
    pub advertise: Option<SocketAddr>,
    /// TCP ports that stay outside the mesh, besides those of the servers. The leader's list applies.
    pub bypass_ports: Vec<u16>,
    /// Age at which the node's key is replaced, in seconds.
    pub key_rotation_secs: i64,
    /// `None` derives the MTU from the paths.
    pub mtu: Option<u32>,
    /// `None` prefers the kernel.
    pub backend: Option<Backend>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            enabled: true,
            port: DEFAULT_PORT,
            advertise: None,
            bypass_ports: vec![22],
            key_rotation_secs: 30 * 24 * 60 * 60,
            mtu: None,
            backend: None,
        }
    }
}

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

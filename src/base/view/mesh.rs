//! The status of the WireGuard mesh. The agent also encodes these types.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

/// The response of `GET /v1/mesh/status`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct MeshStatus {
    /// Whether nodes join the mesh.
    pub enabled: bool,
    /// The reason why there is no mesh.
    pub explanation: String,
    /// The nodes, sorted by name. Empty while there is no mesh.
    pub nodes: Vec<MeshNode>,
}

/// A node's part in the mesh, and the response of `GET /v1/client/mesh`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct MeshNode {
    /// ID of the node.
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// Name of the node.
    pub node_name: String,
    /// One of the constants of this type.
    pub status: String,
    /// `kernel` or `userspace`. Empty without a tunnel.
    pub backend: String,
    /// MTU of the link.
    #[serde(rename = "MTU")]
    pub mtu: u32,
    /// The node's key, in base64.
    pub public_key: String,
    /// Creation time of the key, in Unix nanoseconds.
    pub key_created_at: i64,
    /// The host addresses and bridge subnets that others reach through the mesh.
    pub addresses: Vec<String>,
    /// The other nodes of the mesh.
    pub peers: Vec<MeshPeer>,
    /// The node's faults.
    pub problems: Vec<MeshProblem>,
}

impl MeshNode {
    /// The node has a session with each peer that is not down.
    pub const READY: &str = "ready";
    /// The node has not applied the latest keys and addresses yet.
    pub const PENDING: &str = "pending";
    /// The node's tunnel has failed, or lacks a session.
    pub const DEGRADED: &str = "degraded";
    /// The node is not in the mesh, so its traffic is not encrypted.
    pub const OUTSIDE: &str = "outside";
    /// The node has missed its heartbeat.
    pub const DOWN: &str = "down";
}

/// A node's session with another one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct MeshPeer {
    /// Name of the other node.
    pub node_name: String,
    /// Its key, in base64.
    pub public_key: String,
    /// The address and port to which packets are sent.
    pub endpoint: String,
    /// Whether the last handshake is recent.
    pub connected: bool,
    /// Time of the last handshake in Unix nanoseconds, or 0.
    pub last_handshake: i64,
    /// Bytes received from it.
    pub received_bytes: u64,
    /// Bytes sent to it.
    pub sent_bytes: u64,
}

/// A fault of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct MeshProblem {
    /// The fault.
    pub message: String,
    /// The fix.
    pub hint: String,
}

//! The desired and the observed state of a node's tunnel.
//!
//! Pure: no I/O, clock or randomness.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
pub use stead_config::mesh::{Backend, DEFAULT_PORT};

use crate::key::{PrivateKey, PublicKey};

/// Interval of the keepalives that hold a NAT mapping open.
pub(crate) const KEEPALIVE_SECS: u16 = 25;
/// A session lasts 180 s, and the next keepalive renews it.
const MAX_HANDSHAKE_AGE: Duration = Duration::from_secs(210);

/// Desired state of the tunnel. Its serialized form contains the private key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TunnelConfig {
    /// This node's key.
    pub private_key: PrivateKey,
    /// UDP port, on all addresses.
    pub port: u16,
    /// This node's host addresses, exactly as the peers have them in [`Peer::addresses`].
    pub addresses: Vec<IpAddr>,
    /// This node's bridge subnets, exactly as the peers have them in [`Peer::subnets`].
    pub subnets: Vec<IpNet>,
    /// TCP ports of host addresses that stay outside the tunnel: SSH, the API and RPC. Every node
    /// needs the same list.
    pub bypass_ports: Vec<u16>,
    /// MTU of the link. `None` derives it from the paths to the peers.
    pub mtu: Option<u32>,
    /// `None` uses the kernel if it can, and keeps the backend of an existing link.
    pub backend: Option<Backend>,
    /// The other nodes. No two may share a key, an address or a subnet.
    pub peers: Vec<Peer>,
}

/// Another node of the mesh.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// Identifies the peer across key rotations.
    pub node_id: String,
    /// Its current key.
    pub public_key: PublicKey,
    /// Candidate endpoints, best first. They are tried in turn while there is no session. The source
    /// of an authenticated packet takes precedence, so a peer behind NAT needs none.
    pub endpoints: Vec<SocketAddr>,
    /// Host addresses that are reached through the tunnel.
    pub addresses: Vec<IpAddr>,
    /// Bridge subnets that are reached through the tunnel.
    pub subnets: Vec<IpNet>,
}

impl Peer {
    /// Returns the sources that the peer may use, which are also the destinations routed to it.
    pub fn allowed_ips(&self) -> Vec<IpNet> {
        let hosts = self.addresses.iter().copied().map(IpNet::from);
        let mut all: Vec<IpNet> = hosts.chain(self.subnets.iter().map(IpNet::trunc)).collect();
        all.sort();
        all.dedup();
        all
    }
}

/// Observed state of the tunnel.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TunnelStatus {
    /// The implementation in use.
    pub backend: Backend,
    /// MTU of the link.
    pub mtu: u32,
    /// ID of the user-space process.
    pub pid: Option<u32>,
    /// The peers, in no particular order.
    pub peers: Vec<PeerStatus>,
}

/// Observed state of a peer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerStatus {
    /// Its key.
    pub public_key: PublicKey,
    /// The endpoint in use.
    pub endpoint: Option<SocketAddr>,
    /// Time since the last completed handshake.
    pub handshake_age: Option<Duration>,
    /// Bytes received from it.
    pub rx_bytes: u64,
    /// Bytes sent to it.
    pub tx_bytes: u64,
}

impl PeerStatus {
    pub(crate) fn new(public_key: PublicKey) -> Self {
        Self { public_key, endpoint: None, handshake_age: None, rx_bytes: 0, tx_bytes: 0 }
    }

    /// Returns whether the last handshake is as recent as that of a reachable peer.
    pub fn is_connected(&self) -> bool {
        self.handshake_age.is_some_and(|age| age <= MAX_HANDSHAKE_AGE)
    }
}

//! The WireGuard network between nodes.

mod config;
mod key;

pub use config::{Backend, DEFAULT_PORT, Peer, PeerStatus, TunnelConfig, TunnelStatus};
pub use ipnet::IpNet;
pub use key::{InvalidKey, PrivateKey, PublicKey};

//! The WireGuard network between nodes.
//!
//! ```text
//! TunnelConfig ──► Tunnel ──► host        the link, its MTU and routing (`stead_network::mesh`)
//!                     ├─────► kernel      the kernel's device, or
//!                     └─────► userspace   the process `stead-mesh`, on a TUN device
//! ```
//!
//! Both backends keep running while the agent is down. [`feature`] distributes the keys, and calls
//! [`Tunnel`].
//!
//! A node announces its public key and addresses, and applies its stored feed before it starts any
//! task.

mod config;
mod device;
pub mod feature;
mod host;
mod kernel;
mod key;
pub mod plan;
mod tunnel;
mod userspace;

pub use config::{Backend, DEFAULT_PORT, Peer, PeerStatus, TunnelConfig, TunnelStatus};
pub use ipnet::IpNet;
pub use key::{InvalidKey, PrivateKey, PublicKey};
pub use stead_network::mesh::LINK;
pub use tunnel::{Tunnel, TunnelError, TunnelOptions};
pub use userspace::offload::fuzz;
pub use userspace::{VERB, main};

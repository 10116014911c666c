//! WireGuard in a process of its own, for a kernel without the module.
//!
//! ```text
//! TUN ──► offload::split ──► peers (boringtun) ──► udp::Outbox ──► UDP, with GSO
//! TUN ◄── offload::Coalescer ◄── peers ◄─────────── udp::receive ◄── UDP, with GRO
//! ```
//!
//! One thread moves all packets, up to 64 KiB per system call. The agent opens the TUN device and
//! the UDP socket and passes them over the control socket, so the process needs no privileges. After
//! an upgrade, the agent passes both from the old process to the new one.

pub(crate) mod handle;
pub(crate) mod offload;
mod peers;
mod process;
mod pump;
mod udp;

pub use process::main;
use serde::{Deserialize, Serialize};

use crate::config::PeerStatus;
use crate::device::DeviceConfig;

/// First argument that makes the binary run the process.
pub const VERB: &str = "__mesh";

/// A request of the agent, one per connection. The two ends may be of different releases, so every
/// new field needs a default.
#[derive(Debug, Serialize, Deserialize)]
enum Request {
    /// Replaces the settings. The first one has the TUN device and the UDP socket attached.
    Configure(DeviceConfig),
    Status,
    /// Like `Status`, and attaches the TUN device and the UDP socket to the reply.
    Adopt,
    /// Has no reply. The connection closes when the process exits.
    Watch,
    /// Like `Watch`, but the process exits now.
    Stop,
}

/// The reply to any request.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Reply {
    /// Identity of the process's binary.
    build: String,
    pid: u32,
    /// `None` before the first `Configure`.
    port: Option<u16>,
    peers: Vec<PeerStatus>,
}

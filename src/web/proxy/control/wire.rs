//! The control protocol: one request and one reply per connection, each a length and JSON.
//!
//! The two ends may be of different releases, so every new field needs a default.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use stead_routes::udp::UdpEntryPoint;
pub(crate) use stead_sys::daemon::wire::{closed, receive, send};

use super::Status;

/// Maximum number of entry points.
pub(crate) const MAX_LISTENERS: usize = stead_sys::daemon::wire::MAX_FDS;

/// Identifies a UDP socket. HTTP/3 sets options that would break a UDP route, so it has its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct UdpKey {
    pub(crate) address: SocketAddr,
    pub(crate) is_http3: bool,
}

impl UdpKey {
    pub(crate) fn of(entry: &UdpEntryPoint) -> Self {
        Self { address: entry.base.address, is_http3: entry.is_http3() }
    }
}

/// A request of the agent.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Replaces the table and the listeners, whose descriptors are attached in order. Without
    /// listeners, the process drains. The reply follows once every worker uses the table.
    Apply {
        table: Box<RawValue>,
        listeners: Vec<SocketAddr>,
        /// Their descriptors follow those of `listeners`, where an earlier release ignores them.
        #[serde(default)]
        udp: Vec<UdpKey>,
    },
    /// Returns the listeners, with their descriptors.
    Adopt,
    /// Returns the status.
    Status,
    /// Connects to the instances whose state is in doubt, and replies within a second.
    Probe,
    /// Has no reply. The connection closes when the process exits.
    Watch,
    /// Like `Watch`, but the process exits within a second.
    Stop,
}

/// The reply to any request.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Reply {
    pub(crate) error: Option<String>,
    /// Identity of the process's binary.
    pub(crate) build: String,
    pub(crate) is_draining: bool,
    /// False for a release that ignores the extensions of a table.
    pub(crate) reads_extensions: bool,
    pub(crate) listeners: Vec<SocketAddr>,
    /// As in `Apply`.
    pub(crate) udp: Vec<UdpKey>,
    pub(crate) status: Status,
}

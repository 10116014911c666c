//! The UDP ports of the ingress, and the routes on them.
//!
//! Pure: no I/O, clock or randomness.

use std::net::SocketAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::table::{Backend, EntryPoint};

/// Appended to the name of an HTTPS entry point for its UDP port.
pub const HTTP3_SUFFIX: &str = "/http3";

/// Returns the key of an instance's failure among the proxy's problems. TCP may work at `address`.
pub fn failure_key(address: SocketAddr) -> String {
    format!("{address}/udp")
}

/// A UDP address to listen on. A TCP entry point may have the same one.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UdpEntryPoint {
    /// The name, which no TCP entry point has, the address and the restriction.
    pub base: EntryPoint,
    /// The traffic on the port.
    pub usage: Usage,
}

/// The traffic on a UDP port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Usage {
    /// HTTP/3 for the TCP entry point with the same address.
    Http3 {
        /// The port in `Alt-Svc`.
        advertised_port: u16,
    },
    /// The datagrams of one [`UdpRoute`].
    Route {
        /// A session ends after this time without a datagram.
        timeout_ms: u64,
    },
}

impl UdpEntryPoint {
    /// Returns the entry point.
    pub fn new(base: EntryPoint, usage: Usage) -> Self {
        Self { base, usage }
    }

    /// Whether the port serves HTTP/3.
    pub fn is_http3(&self) -> bool {
        matches!(self.usage, Usage::Http3 { .. })
    }
}

/// The destination of all datagrams on some entry points.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct UdpRoute {
    /// Unique in the table and stable across tables.
    pub name: String,
    /// Names of UDP entry points that no other route has. Empty if the route is not served.
    pub entry_points: Vec<String>,
    /// Lists of ranges; the client must be in each of them.
    pub allow_lists: Vec<Vec<IpNet>>,
    /// The healthy instances.
    pub backends: Vec<Backend>,
}

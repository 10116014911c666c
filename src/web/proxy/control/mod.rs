//! The agent's side of the proxy: binding ports, and starting, adopting and replacing processes.
//!
//! ```text
//!            table with listeners        table without listeners         last connection ends
//! started ───────────────────────▶ serving ───────────────────────▶ draining ──────────────▶ exit
//! ```
//!
//! Each process has a socket in the ingress directory, and exits if that is deleted. The agent and
//! the serving process both hold the listeners, so connections queue in the kernel while either is
//! replaced. A draining process still receives every table.

mod handle;
mod listen;
pub(crate) mod wire;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;

pub use handle::Proxy;
use serde::{Deserialize, Serialize};

use crate::observe::Statistics;

/// First argument that makes the binary run the proxy.
pub const VERB: &str = "__ingress";

/// Failure to apply a table.
#[derive(Debug, thiserror::Error)]
#[expect(clippy::error_impl_error, reason = "the only error type of the crate")]
pub enum Error {
    /// No process could be created.
    #[error("failed to start the ingress proxy: {0}")]
    Start(io::Error),
    /// The process exited, did not respond, or rejected the table.
    #[error("failed to configure the ingress proxy: {0}")]
    Configure(io::Error),
}

/// The result of binding one entry point.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Port {
    /// Name of the entry point.
    pub entry_point: String,
    /// The bound address, or the requested one after a failure.
    pub address: SocketAddr,
    /// The reason why nothing listens. `AddrInUse` if another program has the port.
    pub error: Option<io::ErrorKind>,
}

/// The state of the proxy. Counts include the draining processes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// The process that accepts connections.
    pub pid: Option<u32>,
    /// Earlier processes that are finishing their connections.
    pub draining: Vec<u32>,
    /// Number of client connections.
    pub connections: u64,
    /// Requests and tunnels in progress, by allocation ID. Idle allocations are left out.
    pub in_flight: BTreeMap<String, u64>,
    /// Instances whose last connection attempt failed.
    pub failed_backends: Vec<FailedBackend>,
    /// Causes by route or certificate name, for the parts of the table that cannot be used.
    pub problems: BTreeMap<String, String>,
    /// Metrics per route.
    pub statistics: Statistics,
}

/// An instance that the proxy cannot connect to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedBackend {
    /// Its address.
    pub address: SocketAddr,
    /// The cause, such as `connection refused`.
    pub error: String,
}

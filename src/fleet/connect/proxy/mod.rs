//! The Connect proxy: one process that is the sidecar of all allocations of a node.
//!
//! ```text
//!  task ──▶ upstream listener ─ proxy ═══ mutual TLS ═══▶ inbound listener ─ proxy ──▶ task
//!           (in its namespace)    └─ picks a healthy      (in its namespace)   └─ checks the
//!                                    instance                                     intentions
//! ```
//!
//! The process outlives the agent and runs without privileges. It holds a descriptor of each
//! allocation's network namespace, and gets sockets in them from a child process (`sockets`).
//!
//! After an upgrade, a new process binds the same ports (`SO_REUSEPORT`), and the old one closes
//! its listeners. A process exits once it has no listener, no connection and no control session.
//!
//! - [`Proxy`] is the agent's handle, and `protocol` has its messages.
//! - `process` is the entry point, `server` serves the agent, and `allocation` owns the listeners.
//! - `relay` and `expose` serve connections, with the help of `routes` and `tls`.

mod allocation;
mod expose;
mod handle;
mod process;
mod protocol;
mod relay;
mod routes;
mod server;
mod sockets;
#[cfg(test)]
mod tests;
mod tls;
mod unix_socket;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use stead_model::AllocId;

pub use self::handle::{Applied, Desired, Proxy, Sandbox};
pub use self::process::{USER_ID, main};
pub(crate) use self::protocol::CONSUL_PREFIX;
pub use self::protocol::{Credentials, Workload};

/// First argument that makes the binary run the proxy.
pub const VERB: &str = "__connect";

/// The state of a node's proxy. Counts include the processes that it has replaced, while they run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// The process that accepts connections.
    pub pid: Option<u32>,
    /// Earlier processes that are finishing their connections.
    pub draining: Vec<u32>,
    /// The allocations that the proxy serves.
    pub allocations: BTreeMap<AllocId, AllocStatus>,
}

/// The traffic of one allocation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AllocStatus {
    /// Number of open connections, in both directions.
    pub connections: u64,
    /// Number of incoming connections that an intention has denied.
    pub denied: u64,
    /// The cause by upstream, for those whose last connection failed.
    pub errors: BTreeMap<String, String>,
}

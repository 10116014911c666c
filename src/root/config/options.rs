//! Command-line options of the agent, which override the configuration files.
//! Pure: no I/O, clock or randomness.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// Unvalidated flags of `stead agent`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "each bool is one of Nomad's flags")]
pub struct Options {
    /// Configuration files and directories.
    pub config: Vec<PathBuf>,
    /// Development mode: temporary data directory and debug logging.
    pub dev: bool,
    /// Enable the server.
    pub server: bool,
    /// Enable the client.
    pub client: bool,
    /// Data directory.
    pub data_dir: Option<PathBuf>,
    /// Directory for allocations.
    pub alloc_dir: Option<PathBuf>,
    /// Directory for the client's state.
    pub state_dir: Option<PathBuf>,
    /// Bind address.
    pub bind: Option<String>,
    /// Region name.
    pub region: Option<String>,
    /// Node name.
    pub node: Option<String>,
    /// Datacenter name.
    pub datacenter: Option<String>,
    /// Node class.
    pub node_class: Option<String>,
    /// Node pool.
    pub node_pool: Option<String>,
    /// Node metadata, as `key=value` pairs.
    pub meta: Vec<String>,
    /// Network interface whose address is published.
    pub network_interface: Option<String>,
    /// Servers that the client joins.
    pub servers: Vec<String>,
    /// Servers to join in every enabled role.
    pub join: Vec<String>,
    /// Join token that is exchanged for the first certificate.
    pub join_token: Option<String>,
    /// Number of servers required to bootstrap the cluster.
    pub bootstrap_expect: Option<u64>,
    /// Enable ACLs.
    pub acl_enabled: bool,
    /// Stop all tasks on this node and exit.
    pub end_tasks: bool,
    /// Minimum log level.
    pub log_level: Option<String>,
    /// Write logs as JSON.
    pub log_json: bool,
}

//! Assembles and runs an agent process.
//!
//! ```text
//! files, flags ──config──▶ Config ──build──▶ Agent ──run──▶ signal ──shutdown──▶ exit
//! ```
//!
//! - `config` resolves the configuration. Invalid settings stop the agent before it changes
//!   anything.
//! - `build` starts the Raft log, the state store, the client and the listeners in dependency
//!   order.
//! - `run` waits for a signal, then shuts down in reverse order: listeners, leader loops, client
//!   loops (tasks keep running), Raft. A second signal exits immediately.
//! - `reload` applies changed settings on SIGHUP, and `shutdown_drain` drains the node first if
//!   the operator asked for that.
//! - `upstream` connects the client to a server in the same process. `cluster` wires up RPC, PKI
//!   and membership for agents on different hosts.
//! - `consul_api` serves the Consul-compatible API on a `private_socket`, and `consul_advertise`
//!   registers the agent in a real Consul.
//! - `features` lists the features, such as backups and the ingress. Each has its own crate.
//! - `recovery` rebuilds an agent from a backup.
//! - `doctor` runs the host checks in a child process.
//! - `self_info` serves `/v1/agent/self`.

pub mod build;
mod cluster;
mod consul_advertise;
mod consul_api;
mod data_check;
pub(crate) mod data_disks;
mod dev_cleanup;
pub(crate) mod doctor;
mod enrollment;
mod features;
pub(crate) mod flag_settings;
mod https;
mod images;
mod joining;
mod late_address;
mod logging;
pub(crate) mod machine;
mod node_api;
mod node_removal;
mod notify;
mod peer_fallback;
mod private_socket;
#[doc(hidden)]
pub mod recovery;
mod region_name;
mod reload;
pub mod run;
mod self_info;
mod shutdown_drain;
mod ui;
mod upstream;
mod vault_uses;

pub use build::{is_join_token, is_member};
pub use run::{ConfigReport, check, run};
pub use stead_cli::registry_auth;
pub use stead_config::Options;
pub use stead_config::admin_socket::{admin_address, default_port_admin_address};
use stead_config::safe_defaults;

#[doc(hidden)]
pub use crate::compat::agent::*;

/// Runs [`stead_client::halt::main`] with the agent's log format.
#[doc(hidden)]
pub fn halt(arguments: std::env::ArgsOs) -> std::process::ExitCode {
    logging::init_without_config();
    stead_client::halt::main(arguments)
}

/// The configuration of an agent.
pub mod config {
    pub use stead_config::*;

    #[doc(hidden)]
    pub use crate::compat::agent_config::*;
}

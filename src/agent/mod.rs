//! Assembles and runs an agent process. This is the only module that depends on both the client and
//! the server.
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
//! - `preflight` finds the reasons why a submitted job will not work.
//! - `consul_api` serves the Consul-compatible API on a `private_socket`, and `consul_advertise`
//!   registers the agent in a real Consul.
//! - `ingress` drives the built-in reverse proxy from the state of the cluster.
//! - `maintenance` takes backups, updates images, moves volumes and sends alerts. `mesh` encrypts
//!   the traffic between nodes, `connect` drives the Connect proxy, and `autoscaler` applies
//!   scaling policies. `features` has the parts that they share.
//! - `recovery` rebuilds an agent from a backup.
//! - `doctor` runs the host checks in a child process.
//! - `self_info` serves `/v1/agent/self`, and `admin_socket` locates the root-only API socket.

pub(crate) mod admin_socket;
mod autoscaler;
pub mod build;
mod cluster;
pub mod config;
mod connect;
mod consul_advertise;
mod consul_api;
mod data_check;
mod dev_cleanup;
pub(crate) mod doctor;
mod enrollment;
mod features;
pub(crate) mod flag_settings;
mod host_info;
mod https;
mod images;
mod ingress;
mod last_config;
mod late_address;
mod local_peer;
mod logging;
mod maintenance;
mod mesh;
mod node_api;
mod node_removal;
mod notify;
pub(crate) mod preflight;
mod private_socket;
#[doc(hidden)]
pub mod recovery;
pub mod registry_auth;
mod reload;
pub mod run;
mod safe_defaults;
mod self_info;
mod shutdown_drain;
mod ui;
mod upstream;
mod vault_uses;

pub use admin_socket::{admin_address, default_port_admin_address};
pub use build::{is_join_token, is_member};
pub use config::Options;
pub(crate) use ingress::DIR as INGRESS_DIR;
pub use run::{ConfigReport, check, run};

#[doc(hidden)]
pub use crate::compat::agent::*;

//! ◇ Config to running process to shutdown; the one room that sees both client and server.
//!
//! ```text
//! files, flags ──config ◆──▶ Config ──build──▶ Built ──run──▶ … a signal … ──shutdown──▶ end
//! ```
//!
//! - [`config`] settles what the agent is to be; wrong settings end it before anything is touched.
//! - [`build`] opens the log, the state, the client and the listener, in the order in which they need each other.
//! - [`mod@run`] waits for a signal; the shutdown goes the other way: listener, leader's loops, client's loops
//!   (workloads stay), log. A second signal ends the process at once.
//! - [`upstream`] is how the client reaches the servers on one box: a call; [`rpc`] is what agents say to each
//!   other, and [`wire`] what this one needs of that. [`facts`] is what the API tells of
//!   the agent itself, [`root`] where whoever is root here finds it.

mod admin_socket;
pub mod build;
mod cluster;
pub mod config;
mod dev_cleanup;
mod https;
mod images;
mod logging;
mod node_api;
mod notify;
pub mod registry_auth;
pub mod run;
pub(crate) mod self_info;
mod upstream;

pub use admin_socket::{root_address, usual_port_address};
pub use build::{is_join_token, is_member};
pub use config::Options;
pub use run::{Checked, check, run};

//! Upgrades the agent of this host, for `stead setup` and for the Debian package.
//!
//! ```text
//! wait for operations ─▶ observe ─▶ snapshot ─▶ replace files ─▶ restart ─▶ verify ─▶ commit
//!          └────── refused ───────────┘               └─────────────┴─────────┴─▶ undo, restart
//! ```
//!
//! An undo restores the binary, the unit and the configuration, and never the data: the new agent
//! may have acknowledged writes and cast votes. A release must therefore write nothing on its first
//! start that its predecessor cannot read.

mod agent;
#[doc(hidden)]
pub mod closed_routes;
pub mod files;
mod health;
mod options;
mod procedure;
mod service;
mod snapshot;
pub mod socket;

pub use procedure::{Failed, Upgrade};

/// First argument of the process that the Debian package runs after it has replaced the files.
pub const VERB: &str = "__upgrade";

//! stead, a Nomad-compatible orchestrator in one binary.
//!
//! This crate assembles the agent and the command line from the `stead-*` crates of the workspace.
//! `docs/internals/architecture.md` describes the crates and the path of a job through them.

pub mod agent;
mod commands;
mod compat;
pub mod setup;

/// The command line, and its client of the HTTP API.
pub mod cli {
    pub use stead_cli::client;

    pub use crate::commands::run;
}

#[doc(hidden)]
pub use compat::crates::*;

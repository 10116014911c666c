//! stead, a Nomad-compatible orchestrator in one binary.
//!
//! This crate assembles the agent and the command line from the `stead-*` crates of the workspace.
//! `docs/architecture.md` describes the crates and the path of a job through them.

pub mod agent;
pub mod cli;
mod cluster;
mod compat;
pub mod setup;

#[doc(hidden)]
pub use compat::crates::*;

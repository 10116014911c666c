//! Host diagnostics for the `doctor` command.
//!
//! `probe` collects facts about the host, and `checks` turns them into findings with suggested
//! fixes.

pub mod checks;
mod data_dir;
mod probe;

use std::path::Path;

pub use checks::{Finding, Severity};

#[doc(hidden)]
pub use crate::compat::setup_doctor::*;

/// Runs all checks for an agent with the configuration at `config`. Takes about a second, mostly to
/// measure disk latency.
pub fn examine(config: Option<&Path>) -> Vec<Finding> {
    let mut findings = checks::evaluate(&probe::collect(config));
    findings.extend(data_dir::findings(config));
    findings
}

//! Host diagnostics for the `doctor` command.
//!
//! `probe` collects facts about the host, and `checks` turns them into findings with suggested
//! fixes.

pub mod checks;
mod data_dir;
mod exposure;
mod firewall;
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
    if nix::unistd::geteuid().is_root() {
        let config = resolved(config);
        findings.extend(firewall::findings(config.as_ref()));
        findings.extend(config.iter().flat_map(exposure::findings));
    }
    findings
}

/// Returns the agent's configuration, or `None` if it is invalid, which another check reports.
fn resolved(config: Option<&Path>) -> Option<crate::agent::config::Config> {
    let installed = Some(Path::new(super::plan::CONFIG_DIR)).filter(|dir| dir.is_dir());
    let config = config.or(installed).map(Path::to_owned).into_iter().collect();
    crate::agent::run::load_config(&crate::agent::Options { config, ..Default::default() }).ok()
}

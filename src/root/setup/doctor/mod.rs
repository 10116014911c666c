//! Host diagnostics for the `doctor` command and `/v1/agent/doctor`.
//!
//! `probe` collects facts about the host, and `checks` turns them into findings with suggested
//! fixes.

pub mod checks;
mod consul;
mod container;
mod data_dir;
mod exposure;
mod firewall;
mod git;
mod ingress;
mod isolation;
mod maintenance;
mod probe;
mod service;
mod unprivileged;
mod vault;

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

pub use checks::{Finding, Severity};

use crate::agent::doctor::{Request, TIMEOUT_SECS};
use crate::agent::{Options, run};
use nix::unistd::geteuid;
use stead_config::Config;
use stead_sys::ip_route::{NO_IPV4, NO_IPV4_HINT, has_nat64, is_ipv6_only};

#[doc(hidden)]
pub use crate::agent::doctor::VERB;
#[doc(hidden)]
pub use crate::compat::setup_doctor::*;

/// Runs the checks for an agent with the configuration at `config`, except the test container. Takes
/// about a second, mostly to measure disk latency.
pub fn examine(config: Option<&Path>) -> Vec<Finding> {
    let (path, config) = load(config);
    let facts = probe::collect(path.map(|_| &config), None);
    findings(&facts, config.as_ref().ok(), path.map(Path::to_owned).as_slice())
}

/// Runs all checks. The test container needs this process to be the stead binary.
pub(crate) fn examine_all(config: Option<&Path>) -> Vec<Finding> {
    let (path, config) = load(config);
    if !geteuid().is_root() {
        return unprivileged::findings(path, &config);
    }
    let mut findings = examine(path);
    findings.push(container::finding(path.and_then(|_| config.as_ref().ok())));
    findings
}

/// Loads the configuration at `path`, or else the installed one. Returns the path that was used.
fn load(path: Option<&Path>) -> (Option<&Path>, anyhow::Result<Config>) {
    let installed = Some(Path::new(super::plan::CONFIG_DIR)).filter(|dir| dir.is_dir());
    let path = path.or(installed);
    let options =
        Options { config: path.map(Path::to_owned).into_iter().collect(), ..Options::default() };
    (path, run::load_config(&options))
}

/// Entry point of the process in which a running agent checks its host.
#[doc(hidden)]
pub fn main() -> ExitCode {
    // The signal ends this process, even if the agent has exited.
    nix::unistd::alarm::set(TIMEOUT_SECS);
    let printed = serde_json::from_reader(io::stdin().lock()).and_then(|agent: Request| {
        let config = run::load_config_of(&agent);
        let facts = probe::collect(Some(&config), Some(&agent));
        let mut findings = findings(&facts, config.as_ref().ok(), &agent.options.config);
        findings.extend(facts.is_root.then(|| container::finding(config.as_ref().ok())));
        serde_json::to_writer(io::stdout().lock(), &findings)
    });
    if printed.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// `config` is `None` if it is invalid, which `facts` reports.
fn findings(facts: &checks::Facts, config: Option<&Config>, paths: &[PathBuf]) -> Vec<Finding> {
    let mut findings = checks::evaluate(facts);
    findings.extend(service::finding());
    let upgrade = stead_upgrade::files::problem();
    findings.extend(upgrade.map(|(found, hint)| checks::warning("upgrade", found, &hint)));
    findings.extend(git::finding());
    // Without a working resolver, the lookup would only time out.
    if is_ipv6_only() && !(facts.resolvers.iter().any(|(_, responds)| *responds) && has_nat64()) {
        findings.push(checks::warning("network", NO_IPV4.to_owned(), NO_IPV4_HINT));
    }
    findings.extend(config.and_then(consul::finding));
    findings.extend(config.and_then(vault::finding));
    if facts.is_root {
        findings.extend(config.into_iter().flat_map(data_dir::findings));
        findings.extend(firewall::findings(config));
        findings.extend(config.into_iter().flat_map(|it| ingress::findings(it, paths)));
        findings.extend(config.into_iter().flat_map(exposure::findings));
        findings.extend(config.and_then(isolation::finding));
        findings.extend(config.into_iter().flat_map(maintenance::findings));
    }
    findings
}

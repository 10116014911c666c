//! Checks the databases and key files in the data directory.

use std::path::Path;

use super::checks::{Finding, Severity};
use crate::agent;
use crate::setup::plan::CONFIG_DIR;

/// Returns a finding for each damaged or missing file. Returns none without root, or if the
/// configuration is invalid, which other checks report.
pub(super) fn findings(config: Option<&Path>) -> Vec<Finding> {
    let installed = Some(Path::new(CONFIG_DIR)).filter(|dir| dir.is_dir());
    let config = config.or(installed).map(Path::to_owned).into_iter().collect();
    let options = agent::Options { config, ..agent::Options::default() };
    let is_root = nix::unistd::geteuid().is_root();
    let Some(problems) = is_root.then(|| agent::run::check_data(&options).ok()).flatten() else {
        return Vec::new();
    };
    if problems.is_empty() {
        let found = "no damaged or missing database or key file".to_owned();
        return vec![Finding { check: "data", state: Severity::Good, found, cure: None }];
    }
    let findings = problems.into_iter().map(|problem| Finding {
        check: "data",
        state: if problem.is_severe { Severity::Bad } else { Severity::Warning },
        found: problem.summary(),
        cure: Some(problem.hint),
    });
    findings.collect()
}

//! Checks the databases and key files in the data directory.

use stead_config::Config;

use super::checks::{Finding, Severity};
use crate::agent;

/// Returns a finding for each damaged or missing file. Needs root.
pub(super) fn findings(config: &Config) -> Vec<Finding> {
    let problems = agent::run::check_data(config);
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

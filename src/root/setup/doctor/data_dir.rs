//! Checks the databases and key files in the data directory.

use stead_config::Config;

use super::checks::{Finding, bad, good, warning};
use crate::agent;

/// Returns a finding for each damaged or missing file. Needs root.
pub(super) fn findings(config: &Config) -> Vec<Finding> {
    let problems = agent::run::check_data(config);
    if problems.is_empty() {
        return vec![good("data", "no damaged or missing database or key file")];
    }
    let findings = problems.into_iter().map(|problem| {
        let finding = if problem.is_severe { bad } else { warning };
        finding("data", problem.summary(), &problem.hint)
    });
    findings.collect()
}

//! The `doctor` command, which prints the findings of `setup::doctor`.

use std::path::PathBuf;

use super::exit::{Failure, Outcome};
use super::output::line;
use crate::setup::doctor::{Severity, examine};

/// Check this host for problems that affect stead
///
/// Checks the kernel, cgroups, ports, clock, disk, DNS, firewall and agent configuration, lists
/// the ports that the internet can reach, and suggests a fix for each problem. If the agent is
/// running, also checks the cluster's backups, image updates and alerts.
/// Run it as root. Exits with 1 if any check reports an error;
/// warnings do not affect the exit code.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Print the findings as JSON
    #[arg(long)]
    json: bool,
    /// Agent configuration file or directory to check [default: /etc/stead]
    #[arg(long, value_name = "PATH")]
    config: Option<PathBuf>,
}

pub(super) fn run(args: &Args) -> Outcome {
    let findings = examine(args.config.as_deref());
    if args.json {
        let text = serde_json::to_string_pretty(&findings);
        line(text.map_err(|error| {
            Failure::with_context("failed to encode the findings as JSON", &error)
        })?);
    } else {
        for finding in &findings {
            let mark = match finding.state {
                Severity::Good => "ok     ",
                Severity::Warning => "warning",
                Severity::Bad => "ERROR  ",
            };
            line(format!("{mark}  {:9}  {}", finding.check, finding.found));
            if let Some(hint) = &finding.cure {
                line(format!("{:20}hint: {hint}", ""));
            }
        }
    }
    Ok(u8::from(findings.iter().any(|finding| finding.state == Severity::Bad)))
}

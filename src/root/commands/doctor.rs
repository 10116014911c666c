//! The `doctor` command, which prints the findings of `setup::doctor`.

use stead_cli::doctor::Args;
use stead_cli::exit::{Failure, Outcome};
use stead_cli::output::line;

use crate::setup::doctor::{Severity, examine_all};

pub(super) fn run(args: &Args) -> Outcome {
    let findings = examine_all(args.config.as_deref());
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

//! The `job plan` command.

use bytes::Bytes;
use http::Method;
use serde_json::{Value, json};
use stead_api::diff::text::Color;
use stead_api::diff::{self, JobDiff};
use stead_model::Timestamp;
use stead_sys::clock;

use super::source::{self, SourceArgs};
use crate::cli::client::escape;
use crate::cli::connection::{Connection, failed};
use crate::cli::exit::{Failure, Outcome};
use crate::cli::format::{self, list, number, text};
use crate::cli::output::{row, table};
use crate::cli::{alloc_failures, monitor, output};

/// Preview the changes that submitting a job would make
///
/// Runs the scheduler without changing any state. Exits with 0 if no allocations would be created
/// or destroyed, 1 if some would, and 255 on error.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Args {
    #[command(flatten)]
    source: SourceArgs,
    /// Show the diff against the current version of the job [default: true]
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    diff: Option<bool>,
    /// Include unchanged fields in the diff
    #[arg(long)]
    verbose: bool,
    /// Print the plan as JSON
    #[arg(long)]
    json_output: bool,
}

pub(in crate::cli) async fn run(args: Args, connection: &Connection) -> Outcome {
    plan(&args, connection).await.map_err(|failure: Failure| failure.code(255))
}

async fn plan(args: &Args, connection: &Connection) -> Outcome {
    let parsed = source::read(&args.source, connection).await?;
    let client = connection.client();
    let id = text(&parsed.job, "ID");
    let wants_diff = args.diff.unwrap_or(true);
    let request = json!({ "Job": parsed.job, "Diff": wants_diff });
    let path = format!("/v1/job/{}/plan", escape(id));
    let response = client
        .send(Method::PUT, &path, &parsed.namespace_query(), Some(Bytes::from(request.to_string())))
        .await
        .map_err(failed("Error during plan"))?;
    let response: Value = response.json().map_err(failed("Error during plan"))?;
    if args.json_output {
        output::line(format::json(&response));
        return Ok(exit_code(&response));
    }
    if wants_diff {
        // A diff that cannot be decoded is omitted, because the agent may run a different version.
        let diff: JobDiff = serde_json::from_value(response["Diff"].clone()).unwrap_or_default();
        let color = if connection.colors() { Color::On } else { Color::Off };
        output::line(format!("{}\n", diff::text::job(&diff, color, args.verbose)));
    }
    output::line("Scheduler dry-run:");
    output::line(dry_run(&response));
    let failed = response["FailedTGAllocs"].as_object().into_iter().flatten();
    let hints = alloc_failures::placement_hints(failed.map(|(_, metric)| metric));
    for hint in hints {
        output::note(format!("hint: {hint}"));
    }
    let preempted = list(&response["Annotations"], "PreemptedAllocs");
    if !preempted.is_empty() {
        let mut rows = vec![row(["Alloc ID", "Job ID", "Task Group"])];
        rows.extend(
            preempted
                .iter()
                .map(|one| row([text(one, "ID"), text(one, "JobID"), text(one, "TaskGroup")])),
        );
        output::line(format!("Preemptions:\n\n{}\n", table(&rows)));
    }
    let warnings = text(&response, "Warnings");
    if !warnings.is_empty() {
        output::line(format!("Job Warnings:\n{warnings}\n"));
    }
    let index = number(&response, "JobModifyIndex");
    output::line(format!(
        "Job Modify Index: {index}\nTo submit the job with version verification run:\n\n\
         stead job run -check-index {index} {}{}\n\n\
         When running the job with the check-index flag, the job will only be run if the\n\
         job modify index given matches the server-side version. If the index has\n\
         changed, another user has modified the job and the plan's results are\n\
         potentially invalid.",
        args.source.flags(),
        args.source.path
    ));
    Ok(exit_code(&response))
}

fn dry_run(response: &Value) -> String {
    let failures =
        monitor::placement_failures(&response["FailedTGAllocs"], "  ", &response["CreatedEvals"]);
    let placed = if failures.is_empty() {
        "- All tasks successfully allocated.\n".to_owned()
    } else {
        format!("- WARNING: Failed to place all allocations.\n{failures}\n")
    };
    let Some(next) = Timestamp::parse_rfc3339(text(response, "NextPeriodicLaunch")) else {
        return placed;
    };
    let next = format::launch(next, clock::unix_nanos());
    format!("{placed}- If submitted now, next periodic launch would be at {next}.\n")
}

/// Returns 1 if the job changed and any allocation would be placed, stopped, migrated or replaced,
/// as Nomad does.
fn exit_code(response: &Value) -> u8 {
    if text(&response["Diff"], "Type") == "None" {
        return 0;
    }
    let Some(groups) = response["Annotations"]["DesiredTGUpdates"].as_object() else { return 0 };
    let moves = ["Place", "Stop", "Migrate", "DestructiveUpdate", "Canary"];
    u8::from(groups.values().any(|group| moves.iter().any(|field| number(group, field) > 0)))
}

//! The `job plan` command.

use serde_json::json;
use stead_api::diff::text::Color;
use stead_api::diff::{self, JobDiff};
use stead_api_client::v1;
use stead_model::Timestamp;
use stead_model::plan::DesiredUpdates;
use stead_sys::clock;
use stead_view::{Allocation, DiffHeader, JobPlan};

use super::source::{self, SourceArgs};
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::output::{self, row, table};
use crate::request::decode;
use crate::{alloc_failures, format, monitor, output_format};

/// Preview the changes that submitting a job would make
///
/// Runs the scheduler without changing any state. Exits with 0 if no allocations would be created
/// or destroyed, 1 if some would, and 255 on error.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(crate) struct Args {
    #[command(flatten)]
    source: SourceArgs,
    /// Show the diff against the current version of the job [default: true]
    #[arg(long, value_name = "BOOL", require_equals = true, num_args = 0..=1, default_missing_value = "true")]
    diff: Option<bool>,
    /// Include unchanged fields in the diff
    #[arg(long)]
    verbose: bool,
    /// Keep the current task group counts instead of those in the file
    #[arg(long)]
    preserve_counts: bool,
    /// Keep the current task resources instead of those in the file
    #[arg(long)]
    preserve_resources: bool,
    /// Print the plan as JSON
    #[arg(long)]
    json_output: bool,
    /// Format the plan with a Go template, such as `{{.JobModifyIndex}}`
    #[arg(short, value_name = "template", conflicts_with = "json_output")]
    t: Option<String>,
}

impl Args {
    /// Returns the flags with which `job run` submits the planned job, each followed by a space.
    fn run_flags(&self) -> String {
        let counts = if self.preserve_counts { "-preserve-counts " } else { "" };
        let resources = if self.preserve_resources { "-preserve-resources " } else { "" };
        format!("{counts}{resources}{}", self.source.flags())
    }
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    plan(&args, connection).await.map_err(|failure: Failure| failure.code(255))
}

async fn plan(args: &Args, connection: &Connection) -> Outcome {
    let parsed = source::read(&args.source, connection).await?;
    let client = parsed.connection(connection).await.client();
    let wants_diff = args.diff.unwrap_or(true);
    let request = json!({
        "Job": parsed.job,
        "Diff": wants_diff,
        "PreserveCounts": args.preserve_counts,
        "PreserveResources": args.preserve_resources,
    });
    let call =
        v1::plan_job(&parsed.header.id).query(&parsed.namespace_query()).body(&request).json();
    let json = client.call(call, "Error during plan").await?;
    let plan: JobPlan = decode(json.clone())?;
    // A diff that cannot be decoded is omitted, because the agent may run a different version.
    let diff: JobDiff = stead_sys::json::from_ref(&plan.diff).unwrap_or_default();
    if args.t.is_some() {
        output::line(output_format::render_template(args.t.as_deref(), &json)?);
        return Ok(exit_code(&plan));
    }
    if args.json_output {
        output::line(format::json(&json));
        return Ok(exit_code(&plan));
    }
    if wants_diff {
        let color = if connection.colors() { Color::On } else { Color::Off };
        output::colored(format!("{}\n", diff::text::job(&diff, color, args.verbose)));
    }
    output::line("Scheduler dry-run:");
    output::line(dry_run(&plan));
    for hint in alloc_failures::placement_hints(plan.failed_tg_allocs.values()) {
        output::note(format!("hint: {hint}"));
    }
    if !plan.annotations.preempted_allocs.is_empty() {
        let preempted: Vec<Allocation> = decode(plan.annotations.preempted_allocs.clone().into())?;
        let mut rows = vec![row(["Alloc ID", "Job ID", "Task Group"])];
        rows.extend(
            preempted.into_iter().map(|alloc| vec![alloc.id, alloc.job_id, alloc.task_group]),
        );
        output::line(format!("Preemptions:\n\n{}\n", table(&rows)));
    }
    if let Some(text) = crate::port_access::of_job(&client, &parsed.job).await {
        output::line(format!("{text}\n"));
    }
    if !plan.warnings.is_empty() {
        output::line(format!("Job Warnings:\n{}\n", plan.warnings));
    }
    let index = plan.job_modify_index;
    output::line(format!(
        "Job Modify Index: {index}\nTo submit the job with version verification run:\n\n\
         stead job run -check-index {index} {}{}\n\n\
         When running the job with the check-index flag, the job will only be run if the\n\
         job modify index given matches the server-side version. If the index has\n\
         changed, another user has modified the job and the plan's results are\n\
         potentially invalid.",
        args.run_flags(),
        args.source.path
    ));
    Ok(exit_code(&plan))
}

fn dry_run(plan: &JobPlan) -> String {
    let placed = if plan.failed_tg_allocs.is_empty() {
        "- All tasks successfully allocated.\n".to_owned()
    } else {
        let failures: Vec<String> = plan
            .failed_tg_allocs
            .iter()
            .map(|(group, metric)| monitor::placement_failure(group, metric, "    "))
            .collect();
        format!("- WARNING: Failed to place all allocations.\n  {}\n\n", failures.join("\n  "))
    };
    let Some(next) = Timestamp::parse_rfc3339(&plan.next_periodic_launch) else {
        return placed;
    };
    let next = format::launch(next, clock::unix_nanos());
    format!("{placed}- If submitted now, next periodic launch would be at {next}.\n")
}

/// Returns 1 if the job changed and any allocation would be placed, stopped, migrated or replaced,
/// as Nomad does.
fn exit_code(plan: &JobPlan) -> u8 {
    if decode::<DiffHeader>(plan.diff.clone()).is_ok_and(|diff| diff.kind == "None") {
        return 0;
    }
    let changes_allocs = |group: &DesiredUpdates| {
        [group.place, group.stop, group.migrate, group.destructive_update, group.canary] != [0; 5]
    };
    u8::from(plan.annotations.desired_tg_updates.values().any(changes_allocs))
}

//! The `job run` command.

use serde_json::{Value, json};
use stead_api_client::v1;
use stead_model::reason::Refusal;
use stead_sys::clock;
use stead_view::WriteResult;

use super::source::{self, SourceArgs};
use super::{change, no_change};
use crate::client::{Client, ClientError};
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::project::Record;
use crate::request::failed;
use crate::resolve::JobRef;
use crate::{format, monitor, output};

/// Submit a new job or update an existing one
///
/// Monitors the resulting evaluation and deployment unless -detach is given. Exits with 0 on
/// success, 2 if an allocation could not be placed, and 1 on any other error, including a failed
/// deployment. If the job is unchanged, its failed deployment or allocations are tried again.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(crate) struct Args {
    #[command(flatten)]
    source: SourceArgs,
    /// Print the evaluation ID and exit without monitoring it
    #[arg(long)]
    pub(super) detach: bool,
    /// Submit only if the job's modify index equals this value; 0 requires that the job does not
    /// exist
    #[arg(long, value_name = "INDEX")]
    check_index: Option<u64>,
    /// Priority of the evaluation [default: the job's priority]
    #[arg(long, value_name = "1-100")]
    eval_priority: Option<u64>,
    /// Print the parsed job as JSON instead of submitting it
    #[arg(long)]
    output: bool,
    /// Keep the current task group counts instead of those in the file
    #[arg(long)]
    preserve_counts: bool,
    /// Keep the current task resources instead of those in the file
    #[arg(long)]
    preserve_resources: bool,
    /// Take a snapshot of the job's data first, and roll back if the new version fails; `stead undo`
    /// can then return the data too
    #[arg(long, conflicts_with_all = ["preserve_counts", "preserve_resources", "eval_priority"])]
    rollback: bool,
    /// Confirm the risks that -rollback finds
    #[arg(long, requires = "rollback")]
    pub(super) yes: bool,
    /// Also open or print the page in the web UI
    #[arg(long)]
    ui: bool,
    /// Show full IDs
    #[arg(long)]
    verbose: bool,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let parsed = source::read(&args.source, connection).await?;
    if args.output {
        output::line(format::json(&json!({ "Job": parsed.into_declared_job() })));
        return Ok(0);
    }
    let client = parsed.connection(connection).await.client();
    let mut request = json!({ "Job": parsed.job, "Submission": parsed.submission });
    let [(_, namespace)] = parsed.namespace_query();
    let job = JobRef { namespace: namespace.to_owned(), id: parsed.header.id.clone() };
    let record = Record { client: &client, job: &job };
    change::release_pulled(record, &mut request["Job"]).await;
    if let Some(index) = args.check_index {
        request["EnforceIndex"] = Value::Bool(true);
        request["JobModifyIndex"] = index.into();
    }
    if let Some(priority) = args.eval_priority {
        request["EvalPriority"] = priority.into();
    }
    if args.rollback
        && let Some(code) = Box::pin(change::run(record, request.clone(), &args)).await?
    {
        return Ok(code);
    }
    request["PreserveCounts"] = args.preserve_counts.into();
    request["PreserveResources"] = args.preserve_resources.into();
    let call = v1::register_job().query(&parsed.namespace_query()).body(&request);
    let result = call.send(&client).await.map_err(submit_failure)?;
    let WriteResult { eval_id, warnings, .. } = &result;
    if !warnings.is_empty() {
        output::note(format!("Job Warnings:\n{warnings}\n"));
    }
    if let Some(text) = crate::port_access::of_job(&client, &parsed.job).await {
        output::note(format!("{text}\n"));
    }

    if let Some(text) = crate::port_access::routes_of_job(&client, namespace, &parsed.job).await {
        output::note(format!("{text}\n"));
    }
    // A sysbatch job that matches no node has no placement failure.
    if result.is_unchanged() || (parsed.job["Type"] == "sysbatch" && !eval_id.is_empty()) {
        let verdict = if result.is_unchanged() { "is unchanged" } else { "started no allocation" };
        no_change::report(&client, &job, eval_id, &format!("Job \"{}\" {verdict}", job.id)).await;
    }
    if args.ui {
        crate::ui::flag::show_job(&client, namespace, &parsed.header.id).await;
    }
    if !args.detach && !eval_id.is_empty() {
        return follow(&client, &job, eval_id, args.verbose).await;
    }
    output::line("Job registration successful");
    if !eval_id.is_empty() {
        output::line(format!("Evaluation ID: {eval_id}"));
    } else if parsed.header.periodic.is_some() {
        // Read the job back to get the defaults that the server filled in.
        let call = v1::job(&parsed.header.id).query(&parsed.namespace_query());
        let job = client.find(call).await.unwrap_or_default();
        if let Some(next) =
            job.periodic.and_then(|periodic| format::next_launch(&periodic, clock::unix_nanos()))
        {
            output::line(format!("Approximate next launch time: {next}"));
        }
    }
    Ok(0)
}

/// Monitors the evaluation, and then prints the notices of the job's tasks.
async fn follow(client: &Client, job: &JobRef, eval_id: &str, verbose: bool) -> Outcome {
    let code = monitor::evaluation(client, eval_id, verbose).await?;
    print_notices(client, job).await;
    Ok(code)
}

pub(super) async fn print_notices(client: &Client, job: &JobRef) {
    let allocs = client.call(job.at(v1::job_allocs), "").await.unwrap_or_default();
    for (_, text) in stead_view::failures::notices(&allocs) {
        output::note(text);
    }
}

/// Converts a submission error, using Nomad's wording for a `-check-index` mismatch.
fn submit_failure(error: ClientError) -> Failure {
    if let ClientError::Status { body, .. } = &error
        && let Some(start) = body.find(Refusal::IndexConflict.text())
    {
        return Failure::new(format!("{}\nJob not updated", &body[start..]));
    }
    failed("Error submitting job")(error)
}

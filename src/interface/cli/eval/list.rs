//! The `eval list` command.

use stead_api_client::v1;
use stead_view::Evaluation;

use crate::connection::Connection;
use crate::exit::Outcome;
use crate::format::{self, or_none};
use crate::output::{self, row, table};
use crate::output_format::OutputFormat;
use crate::request::decode;

/// List evaluations, newest first
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Job ID to filter by
    #[arg(long)]
    job: Option<String>,
    /// Status to filter by: pending, blocked, complete, failed or canceled
    #[arg(long)]
    status: Option<String>,
    #[command(flatten)]
    paging: crate::paging::Paging,
    #[command(flatten)]
    format: OutputFormat,
    /// Show full IDs
    #[arg(long)]
    verbose: bool,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let list = v1::evals().with("reverse", "true").with_some("job", args.job.as_deref());
    let list = list.with_some("status", args.status.as_deref());
    let (json, next_token) =
        args.paging.read(&connection.client(), list, "Error querying evaluations").await?;
    if let Some(text) = args.format.render(&json)? {
        output::line(text);
        return Ok(0);
    }
    let evals: Vec<Evaluation> = decode(json)?;
    if evals.is_empty() {
        output::line("No evals found");
        return Ok(0);
    }
    output::line(eval_table(&evals, args.verbose));
    if !next_token.is_empty() {
        output::line(crate::paging::next_page(&next_token));
    }
    Ok(0)
}

fn eval_table(evals: &[Evaluation], verbose: bool) -> String {
    let mut rows = vec![row([
        "ID",
        "Priority",
        "Triggered By",
        "Job ID",
        "Namespace",
        "Node ID",
        "Status",
        "Placement Failures",
    ])];
    rows.extend(evals.iter().map(|eval| {
        row([
            &format::id(&eval.id, verbose),
            &eval.priority.to_string(),
            &eval.triggered_by,
            &eval.job_id,
            &eval.namespace,
            &or_none(&format::id(&eval.node_id, verbose)),
            &eval.status,
            &eval.placement_failures(),
        ])
    }));
    table(&rows)
}

//! The `eval list` command.

use serde_json::Value;
use stead_api_client::v1;
use stead_view::Evaluation;

use crate::connection::Connection;
use crate::exit::Outcome;
use crate::format::{self, or_none};
use crate::output::{self, row, table};
use crate::output_format::OutputFormat;
use crate::request::{decode, failed};

/// List evaluations, newest first
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Job ID to filter by
    #[arg(long)]
    job: Option<String>,
    /// Status to filter by: pending, blocked, complete, failed or canceled
    #[arg(long)]
    status: Option<String>,
    /// Filter expression that results must match
    #[arg(long)]
    filter: Option<String>,
    /// Maximum number of results per page [default: no limit]
    #[arg(long)]
    per_page: Option<String>,
    /// Pagination token printed by the previous page
    #[arg(long)]
    page_token: Option<String>,
    #[command(flatten)]
    format: OutputFormat,
    /// Show full IDs
    #[arg(long)]
    verbose: bool,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let mut query = vec![("reverse", "true")];
    for (key, value) in [
        ("job", &args.job),
        ("status", &args.status),
        ("filter", &args.filter),
        ("per_page", &args.per_page),
        ("next_token", &args.page_token),
    ] {
        query.extend(value.iter().map(|value| (key, value.as_str())));
    }
    let context = "Error querying evaluations";
    let response =
        connection.client().respond(&v1::evals().query(&query)).await.map_err(failed(context))?;
    let json: Value = response.json().map_err(failed(context))?;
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
    if !response.next_token.is_empty() {
        output::line(crate::paging::next_page(&response.next_token));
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

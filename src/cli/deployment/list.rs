//! The `deployment list` command.

use serde_json::{Value, json};

use crate::cli::connection::{Connection, failed};
use crate::cli::exit::Outcome;
use crate::cli::format::{self, number, text};
use crate::cli::output::{self, row, table};
use crate::cli::output_format::OutputFormat;

/// List deployments
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Args {
    /// Filter expression that results must match
    #[arg(long)]
    filter: Option<String>,
    #[command(flatten)]
    form: OutputFormat,
    /// Show full IDs
    #[arg(long)]
    verbose: bool,
}

pub(in crate::cli) async fn run(args: Args, connection: &Connection) -> Outcome {
    let query: Vec<(&str, &str)> =
        args.filter.iter().map(|filter| ("filter", filter.as_str())).collect();
    let found: Vec<Value> = connection
        .client()
        .get_json("/v1/deployments", &query)
        .await
        .map_err(failed("Error retrieving deployments"))?;
    if let Some(text) = args.form.render(&json!(found))? {
        output::line(text);
        return Ok(0);
    }
    if found.is_empty() {
        output::line("No deployments found");
        return Ok(0);
    }
    output::line(list_table(found, args.verbose));
    Ok(0)
}

/// Formats a table of deployments, newest first.
pub(in crate::cli) fn list_table(mut found: Vec<Value>, verbose: bool) -> String {
    found.sort_by_key(|deployment| std::cmp::Reverse(number(deployment, "CreateIndex")));
    let mut rows = vec![row(["ID", "Job ID", "Job Version", "Status", "Description"])];
    rows.extend(found.iter().map(|deployment| {
        vec![
            format::id(text(deployment, "ID"), verbose),
            text(deployment, "JobID").to_owned(),
            number(deployment, "JobVersion").to_string(),
            text(deployment, "Status").to_owned(),
            text(deployment, "StatusDescription").to_owned(),
        ]
    }));
    table(&rows)
}

//! The `deployment list` command.

use stead_view::Deployment;

use crate::cli::connection::Connection;
use crate::cli::exit::Outcome;
use crate::cli::format;
use crate::cli::output::{row, table};
use crate::cli::output_format::OutputFormat;
use crate::cli::request::get;

/// List deployments
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Args {
    /// Filter expression that results must match
    #[arg(long)]
    filter: Option<String>,
    #[command(flatten)]
    format: OutputFormat,
    /// Show full IDs
    #[arg(long)]
    verbose: bool,
}

pub(in crate::cli) async fn run(args: Args, connection: &Connection) -> Outcome {
    let query: Vec<(&str, &str)> =
        args.filter.iter().map(|filter| ("filter", filter.as_str())).collect();
    let deployments =
        get(&connection.client(), "/v1/deployments", &query, "Error retrieving deployments")
            .await?;
    args.format.print(deployments, |deployments: Vec<Deployment>| {
        if deployments.is_empty() {
            return "No deployments found".to_owned();
        }
        list_table(deployments, args.verbose)
    })
}

/// Formats a table of deployments, newest first.
pub(in crate::cli) fn list_table(mut deployments: Vec<Deployment>, verbose: bool) -> String {
    deployments.sort_by_key(|deployment| std::cmp::Reverse(deployment.create_index));
    let mut rows = vec![row(["ID", "Job ID", "Job Version", "Status", "Description"])];
    rows.extend(deployments.into_iter().map(|deployment| {
        vec![
            format::id(&deployment.id, verbose),
            deployment.job_id,
            deployment.job_version.to_string(),
            deployment.status,
            deployment.status_description,
        ]
    }));
    table(&rows)
}

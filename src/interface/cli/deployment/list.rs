//! The `deployment list` command.

use stead_api_client::v1;
use stead_sys::sort::Order as _;
use stead_view::Deployment;

use crate::connection::Connection;
use crate::exit::Outcome;
use crate::format;
use crate::output::{row, table};
use crate::output_format::OutputFormat;

/// List deployments
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Filter expression that results must match
    #[arg(long)]
    filter: Option<String>,
    #[command(flatten)]
    format: OutputFormat,
    /// Show full IDs
    #[arg(long)]
    verbose: bool,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let query: Vec<(&str, &str)> =
        args.filter.iter().map(|filter| ("filter", filter.as_str())).collect();
    let call = v1::deployments().query(&query).json();
    let deployments = connection.client().call(call, "Error retrieving deployments").await?;
    args.format.print(deployments, |deployments: Vec<Deployment>| {
        if deployments.is_empty() {
            return "No deployments found".to_owned();
        }
        list_table(deployments, args.verbose)
    })
}

/// Formats a table of deployments, newest first.
pub(crate) fn list_table(mut deployments: Vec<Deployment>, verbose: bool) -> String {
    deployments.order_by_key(|deployment| std::cmp::Reverse(deployment.create_index));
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

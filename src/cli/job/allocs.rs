//! The `job allocs` command.

use stead_view::Allocation;

use super::status::allocs_table;
use crate::cli::connection::Connection;
use crate::cli::exit::Outcome;
use crate::cli::output_format::OutputFormat;
use crate::cli::request::get;
use crate::cli::resolve;

/// List the allocations of a job
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Args {
    /// Job ID or ID prefix
    job: String,
    /// Include allocations of purged jobs with the same ID
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    format: OutputFormat,
    /// Show full IDs and additional columns
    #[arg(long)]
    verbose: bool,
}

pub(in crate::cli) async fn run(args: Args, connection: &Connection) -> Outcome {
    let client = connection.client();
    let job = resolve::job(&client, &args.job).await?;
    let all = if args.all { "true" } else { "false" };
    let query = [("namespace", job.namespace.as_str()), ("all", all)];
    let allocs =
        get(&client, &job.path("/allocations"), &query, "Error retrieving allocations").await?;
    args.format.print(allocs, |allocs: Vec<Allocation>| allocs_table(&allocs, args.verbose))
}

//! The `job allocs` command.

use stead_api_client::v1;
use stead_view::Allocation;

use super::status::allocs_table;
use crate::connection::Connection;
use crate::exit::Outcome;
use crate::output_format::OutputFormat;
use crate::resolve;

/// List the allocations of a job
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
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

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let client = connection.client();
    let job = resolve::job(&client, &args.job).await?;
    let all = if args.all { "true" } else { "false" };
    let query = [("namespace", job.namespace.as_str()), ("all", all)];
    let call = v1::job_allocs(&job.id).query(&query).json();
    let allocs = client.call(call, "Error retrieving allocations").await?;
    args.format.print(allocs, |allocs: Vec<Allocation>| allocs_table(&allocs, args.verbose))
}

//! The `job deployments` command.

use stead_api_client::v1;
use stead_view::Deployment;

use crate::connection::Connection;
use crate::exit::Outcome;
use crate::output_format::OutputFormat;
use crate::{deployment, resolve};

/// List the deployments of a job
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(crate) struct Args {
    /// Job ID or ID prefix
    job: String,
    /// Show only the latest deployment, in detail
    #[arg(long)]
    latest: bool,
    /// Accepted for Nomad compatibility; deployments of purged jobs with the same ID are always
    /// included
    #[arg(long, conflicts_with = "latest")]
    all: bool,
    #[command(flatten)]
    format: OutputFormat,
    /// Show full IDs
    #[arg(long)]
    verbose: bool,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    const NONE: &str = "No deployments found";
    let client = connection.client();
    let job = resolve::job(&client, &args.job).await?;
    if args.latest {
        let latest =
            client.call(job.at(v1::job_deployment).json(), "Error retrieving deployment").await?;
        return args.format.print(latest, |latest: Option<Deployment>| match latest {
            Some(latest) => deployment::status::detail(&latest, args.verbose),
            None => NONE.to_owned(),
        });
    }
    let all =
        client.call(job.at(v1::job_deployments).json(), "Error retrieving deployments").await?;
    args.format.print(all, |all: Vec<Deployment>| {
        if all.is_empty() {
            NONE.to_owned()
        } else {
            deployment::list::list_table(all, args.verbose)
        }
    })
}

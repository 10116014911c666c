//! The `job promote` command.

use stead_api_client::v1;

use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::monitor::MonitorArgs;
use crate::{deployment, resolve};

/// Promote the canaries of a job's latest deployment
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Job ID or ID prefix
    job: String,
    /// Task group to promote; repeatable [default: all groups]
    #[arg(long)]
    group: Vec<String>,
    #[command(flatten)]
    monitor: MonitorArgs,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let client = connection.client();
    let job = resolve::job(&client, &args.job).await?;
    let latest = client.call(job.at(v1::job_deployment), "Error retrieving deployment").await?;
    let latest = latest.ok_or_else(|| {
        Failure::new(format!("Job \"{}\" has no deployment to promote", job.id))
            .hint(deployment::control::CANARY_HINT)
    })?;
    deployment::control::promote_one(&client, &latest, &args.group, args.monitor).await
}

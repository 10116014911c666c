//! The `job periodic force` command.

use stead_api_client::v1;
use stead_view::status::JobStatus;

use crate::client::Client;
use crate::connection::Connection;
use crate::exit::Outcome;
use crate::monitor::MonitorArgs;
use crate::output;
use crate::resolve::{self, JobKind, JobRef};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    Force(ForceArgs),
}

/// Launch a periodic job now, outside its schedule
#[derive(Debug, clap::Args)]
pub(crate) struct ForceArgs {
    /// ID or ID prefix of the periodic job
    #[arg(value_name = "job id")]
    job: String,
    #[command(flatten)]
    monitor: MonitorArgs,
}

pub(crate) async fn run(command: Command, connection: &Connection) -> Outcome {
    let Command::Force(args) = command;
    let client = connection.client();
    let job = resolve::job_of_kind(&client, &args.job, JobKind::Periodic).await?;
    let context = format!("Error forcing periodic job \"{}\"", job.id);
    let overlapped = overlapped(&client, &job).await;
    let result = client.call(job.at(v1::force_launch), &context).await?;
    if let Some(launch) = overlapped {
        output::note(format!(
            "warning: \"{}\" is still running, and `prohibit_overlap` does not apply to a forced \
             launch; hint: stop it with {}",
            launch.id,
            super::no_change::command("stop", &launch)
        ));
    }
    if args.monitor.detach {
        output::line("Force periodic successful");
    }
    args.monitor.follow(&client, &result).await
}

/// Returns an unfinished launch of a job that prohibits overlaps.
async fn overlapped(client: &Client, job: &JobRef) -> Option<JobRef> {
    client.call(job.at(v1::job), "").await.ok()?.periodic.filter(|it| it.prohibit_overlap)?;
    let launches = super::launches::list(client, job).await.ok()?;
    let launch = launches.into_iter().find(|it| it.status() != JobStatus::Dead)?;
    Some(JobRef { namespace: job.namespace.clone(), id: launch.id })
}

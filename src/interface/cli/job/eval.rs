//! The `job eval` command.

use serde_json::json;
use stead_api_client::v1;
use stead_view::WriteResult;

use crate::connection::Connection;
use crate::exit::Outcome;
use crate::monitor::{self, MonitorArgs};
use crate::{format, output, resolve};

/// Create a new evaluation for a job
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Job ID or ID prefix
    job: String,
    /// Reschedule failed allocations even if their reschedule policy is exhausted
    #[arg(long)]
    force_reschedule: bool,
    #[command(flatten)]
    monitor: MonitorArgs,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let client = connection.client();
    let job = resolve::job(&client, &args.job).await?;
    let body =
        json!({ "JobID": job.id, "EvalOptions": { "ForceReschedule": args.force_reschedule } });
    let WriteResult { eval_id, .. } =
        client.call(job.at(v1::evaluate_job).body(&body), "Error evaluating job").await?;
    if args.monitor.detach {
        output::line(format!(
            "Created eval ID: \"{}\"",
            format::id(&eval_id, args.monitor.verbose)
        ));
        return Ok(0);
    }
    super::no_change::report(&client, &job, &eval_id, "The evaluation changed nothing").await;
    monitor::evaluation(&client, &eval_id, args.monitor.verbose).await
}

//! The `job periodic force` command.

use serde_json::Value;

use crate::connection::Connection;
use crate::exit::Outcome;
use crate::monitor::MonitorArgs;
use crate::output;
use crate::resolve::{self, JobKind};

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
    let result = job.put(&client, "/periodic/force", &Value::Null, &context).await?;
    if args.monitor.detach {
        output::line("Force periodic successful");
    }
    args.monitor.follow(&client, &result).await
}

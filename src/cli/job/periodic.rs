//! The `job periodic force` command.

use serde_json::Value;

use crate::cli::connection::Connection;
use crate::cli::exit::Outcome;
use crate::cli::monitor::MonitorArgs;
use crate::cli::output;
use crate::cli::resolve::{self, JobKind};

#[derive(Debug, clap::Subcommand)]
pub(in crate::cli) enum Command {
    Force(ForceArgs),
}

/// Launch a periodic job now, outside its schedule
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct ForceArgs {
    /// ID or ID prefix of the periodic job
    #[arg(value_name = "job id")]
    job: String,
    #[command(flatten)]
    monitor: MonitorArgs,
}

pub(in crate::cli) async fn run(command: Command, connection: &Connection) -> Outcome {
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

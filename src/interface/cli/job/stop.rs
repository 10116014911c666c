//! The `job stop` command.

use stead_api_client::v1;

use super::launches;
use super::no_change::command;
use crate::client::Client;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::resolve::{self, JobRef};
use crate::{monitor, output};

/// Stop jobs
///
/// A stopped job keeps its history and can be started again, unless -purge is given. Purging a
/// periodic or parameterized job also purges its launches, except those that are running.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(crate) struct Args {
    /// Job IDs or ID prefixes
    #[arg(required = true)]
    jobs: Vec<String>,
    /// Print the evaluation IDs and exit without monitoring them
    #[arg(long)]
    detach: bool,
    /// Also delete the job and its version history
    #[arg(long)]
    purge: bool,
    /// Accepted for Nomad compatibility; stead has no multi-region jobs
    #[arg(long)]
    global: bool,
    /// Ignore `shutdown_delay` and stop the tasks immediately
    #[arg(long)]
    no_shutdown_delay: bool,
    /// Priority of the evaluation [default: the job's priority]
    #[arg(long, value_name = "1-100")]
    eval_priority: Option<u64>,
    /// Skip the confirmation prompt for a job that is matched by prefix
    #[arg(long, short = 'y')]
    yes: bool,
    /// Show full IDs
    #[arg(long)]
    verbose: bool,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let client = connection.client();
    let (mut code, mut failure) = (0, None);
    for prefix in &args.jobs {
        match stop(&client, &args, prefix).await {
            Ok(exit_code) => code = code.max(exit_code),
            // Continue with the remaining jobs.
            Err(other) => {
                if let Some(Failure { text, .. }) = failure.replace(other) {
                    output::note(text);
                }
            }
        }
    }
    failure.map_or(Ok(code), Err)
}

async fn stop(client: &Client, args: &Args, prefix: &str) -> Outcome {
    let job = resolve::job(client, prefix).await?;
    let JobRef { namespace, id } = &job;
    if args.jobs.len() == 1 && id != prefix && !args.yes {
        let prompt = format!("Are you sure you want to stop job \"{id}\"? [y/N]");
        if !output::confirm(&prompt)? {
            output::line("Cancelling job stop");
            return Ok(0);
        }
    }
    let priority = args.eval_priority.map(|p| p.to_string()).unwrap_or_default();
    let mut query = vec![("namespace", namespace.as_str())];
    for (key, on) in [
        ("purge", args.purge),
        ("global", args.global),
        ("no_shutdown_delay", args.no_shutdown_delay),
    ] {
        if on {
            query.push((key, "true"));
        }
    }
    if !priority.is_empty() {
        query.push(("eval_priority", &priority));
    }
    let result = client.call(v1::stop_job(id).query(&query), "Error deregistering job").await?;
    if result.is_unchanged() {
        let (purge, start) = (command("stop -purge", &job), command("start", &job));
        output::note(format!("Job \"{id}\" is already stopped"));
        output::note(format!("hint: delete it with {purge}, or start it with {start}"));
    }
    let eval_id = result.eval_id;
    if eval_id.is_empty() {
        launches::report_remaining(client, &job, args.purge).await;
        return Ok(0);
    }
    if args.detach {
        output::line(eval_id);
        return Ok(0);
    }
    let followed = monitor::evaluation(client, &eval_id, args.verbose).await?;
    // Stopping a job cancels its running deployment, which is not an error.
    Ok(if followed == monitor::NOT_DEPLOYED { 0 } else { followed })
}

//! The `alloc signal`, `alloc restart` and `alloc stop` commands.

use serde_json::json;
use stead_api_client::v1;
use stead_sys::escape::ShellWord;
use stead_view::WriteResult;
use stead_view::status::ClientStatus;

use super::select_task;
use crate::connection::Connection;
use crate::exit::Outcome;
use crate::{monitor, output, resolve};

/// Send a signal to an allocation's tasks
#[derive(Debug, clap::Args)]
pub(crate) struct SignalArgs {
    /// Allocation ID or ID prefix
    alloc: String,
    /// Task to signal [default: all tasks]
    task: Option<String>,
    /// Task name, as an alternative to the positional argument
    #[arg(long = "task", value_name = "TASK")]
    task_flag: Option<String>,
    /// Signal name, such as SIGHUP
    #[arg(short, default_value = "SIGKILL")]
    signal: String,
}

pub(crate) async fn signal(args: SignalArgs, connection: &Connection) -> Outcome {
    let client = connection.client();
    let alloc = resolve::alloc(&client, &args.alloc).await?;
    let task = match args.task_flag.as_deref().or(args.task.as_deref()) {
        Some(name) => select_task(&alloc, Some(name))?,
        None => String::new(),
    };
    let body = json!({ "Task": task, "Signal": args.signal });
    client.call(v1::signal_alloc(&alloc.id).body(&body), "Error signalling allocation").await?;
    Ok(0)
}

/// Restart an allocation's tasks in place
#[derive(Debug, clap::Args)]
pub(crate) struct RestartArgs {
    /// Allocation ID or ID prefix
    alloc: String,
    /// Task to restart [default: all running tasks]
    task: Option<String>,
    /// Task name, as an alternative to the positional argument
    #[arg(long = "task", value_name = "TASK")]
    task_flag: Option<String>,
    /// Also restart tasks that have finished, such as prestart tasks
    #[arg(long)]
    all_tasks: bool,
}

pub(crate) async fn restart(args: RestartArgs, connection: &Connection) -> Outcome {
    let client = connection.client();
    let alloc = resolve::alloc(&client, &args.alloc).await?;
    let task = match args.task_flag.as_deref().or(args.task.as_deref()) {
        Some(name) => select_task(&alloc, Some(name))?,
        None => String::new(),
    };
    let body = json!({ "TaskName": task, "AllTasks": args.all_tasks });
    client.call(v1::restart_alloc(&alloc.id).body(&body), "Failed to restart allocation").await?;
    Ok(0)
}

/// Stop an allocation and reschedule it
///
/// The scheduler places a replacement if the job still needs one.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(crate) struct StopArgs {
    /// Allocation ID or ID prefix
    alloc: String,
    /// Print the evaluation ID and exit without monitoring it
    #[arg(long)]
    detach: bool,
    /// Ignore `shutdown_delay` and stop the tasks immediately
    #[arg(long)]
    no_shutdown_delay: bool,
    /// Show full IDs
    #[arg(long)]
    verbose: bool,
}

pub(crate) async fn stop(args: StopArgs, connection: &Connection) -> Outcome {
    let client = connection.client();
    let alloc = resolve::alloc(&client, &args.alloc).await?;
    if !matches!(
        alloc.client_status(),
        ClientStatus::Pending | ClientStatus::Running | ClientStatus::Disconnected
    ) {
        output::note(format!("The allocation is already {}", alloc.client_status));
        output::note(format!(
            "hint: `stead job allocs {}` lists the others",
            ShellWord(&alloc.job_id)
        ));
    }
    let query: &[(&str, &str)] =
        if args.no_shutdown_delay { &[("no_shutdown_delay", "true")] } else { &[] };
    let WriteResult { eval_id, .. } =
        client.call(v1::stop_alloc(&alloc.id).query(query), "Error stopping allocation").await?;
    // A purged job gets no evaluation.
    if args.detach || eval_id.is_empty() {
        output::line(eval_id);
        return Ok(0);
    }
    monitor::evaluation(&client, &eval_id, args.verbose).await
}

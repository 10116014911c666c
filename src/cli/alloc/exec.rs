//! The `alloc exec` command.

use super::{select_alloc, select_task, session};
use crate::cli::client::escape;
use crate::cli::connection::Connection;
use crate::cli::exit::{Failure, Outcome};
use crate::cli::request::failed;

/// Run a command in a running task
///
/// Exits with the command's exit code. In a terminal session, type `~.` at the start of a line to
/// disconnect.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Args {
    /// Allocation ID or ID prefix, or a job ID with -job
    alloc: String,
    /// Task to run the command in; required if the allocation has several tasks
    #[arg(long)]
    task: Option<String>,
    /// Treat the first argument as a job and use its newest running allocation
    #[arg(long)]
    job: bool,
    /// With -job, task group to select the allocation from
    #[arg(long)]
    group: Option<String>,
    /// Forward stdin to the command [default: true]
    #[arg(short, value_name = "BOOL", require_equals = true, num_args = 0..=1, default_missing_value = "true")]
    interactive: Option<bool>,
    /// Allocate a pseudo-terminal [default: true if stdin and stdout are terminals]
    #[arg(short, value_name = "BOOL", require_equals = true, num_args = 0..=1, default_missing_value = "true")]
    tty: Option<bool>,
    /// Escape character for terminal sessions; an empty string disables escapes
    #[arg(short = 'e', default_value = "~")]
    escape: String,
    /// Command to run, and its arguments
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<String>,
}

pub(in crate::cli) async fn run(args: Args, connection: &Connection) -> Outcome {
    use std::io::IsTerminal as _;
    let client = connection.client();
    let alloc = select_alloc(&client, &args.alloc, args.job, args.group.as_deref()).await?;
    let task = select_task(&alloc, args.task.as_deref())?;
    let terminal = std::io::stdin().is_terminal() && std::io::stdout().is_terminal();
    let interactive = args.interactive.unwrap_or(true);
    let tty = args.tty.unwrap_or(terminal && interactive);
    if tty && !interactive {
        return Err(Failure::new("-i must be enabled if running with tty"));
    }
    let command = serde_json::to_string(&args.command)
        .map_err(|error| Failure::with_context("failed to exec into task", &error))?;
    let path = format!("/v1/client/allocation/{}/exec", escape(&alloc.id));
    let query = [
        ("task", task.as_str()),
        ("tty", if tty { "true" } else { "false" }),
        ("command", command.as_str()),
    ];
    let socket =
        client.websocket(&path, &query).await.map_err(failed("failed to exec into task"))?;
    let escape = args.escape.bytes().next();
    session::run(socket, session::Options { stdin: interactive, tty, escape }).await
}

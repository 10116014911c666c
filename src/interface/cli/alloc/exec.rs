//! The `alloc exec` and `exec` commands.

use stead_api_client::{Call, v1};
use stead_sys::escape::ShellWord;
use stead_view::ExecFrame;

use super::{named, select_alloc, select_task, session};
use crate::client::Client;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::request::failed;

/// Run a command in a running task
///
/// Exits with the command's exit code. In a terminal session, type `~.` at the start of a line to
/// disconnect.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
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
    #[command(flatten)]
    session: SessionArgs,
    /// Command to run, and its arguments
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<String>,
}

/// Flags of a session in a task
#[derive(Debug, clap::Args)]
pub(super) struct SessionArgs {
    /// Forward stdin to the command [default: true]
    #[arg(short, value_name = "BOOL", require_equals = true, num_args = 0..=1, default_missing_value = "true")]
    interactive: Option<bool>,
    /// Allocate a pseudo-terminal [default: true if stdin and stdout are terminals]
    #[arg(short, value_name = "BOOL", require_equals = true, num_args = 0..=1, default_missing_value = "true")]
    tty: Option<bool>,
    /// Escape character for terminal sessions; `none` or an empty string disables escapes
    #[arg(short = 'e', default_value = "~")]
    escape: String,
}

impl SessionArgs {
    /// Opens the WebSocket at `path`, and returns the exit code of its command.
    pub(super) async fn run(&self, client: &Client, call: Call<ExecFrame>) -> Outcome {
        use std::io::IsTerminal as _;
        let terminal = std::io::stdin().is_terminal() && std::io::stdout().is_terminal();
        let interactive = self.interactive.unwrap_or(true);
        let tty = self.tty.unwrap_or(terminal && interactive);
        if tty && !interactive {
            return Err(Failure::new("-i must be enabled if running with tty"));
        }
        let call = call.with("tty", &tty.to_string());
        let socket = client
            .websocket(&call.target(), &[])
            .await
            .map_err(failed("failed to exec into task"))?;
        let escape = self.escape.bytes().next().filter(|_| self.escape != "none");
        session::run(socket, session::Options { stdin: interactive, tty, escape }).await
    }
}

/// Open a shell, or run a command, in a job, a project or an allocation
///
/// If there are several services or tasks, name one with -task or before the command, as in
/// `stead exec shop db psql`. Exits with the command's exit code.
#[derive(Debug, clap::Args)]
#[command(
    mut_arg("alloc", |arg| arg.value_name("name").help("Job, project or allocation ID")),
    mut_arg("command", |arg| arg.required(false).help("Command and its arguments [default: sh]")),
    mut_arg("task", |arg| arg.help("Task or service")),
    mut_arg("group", |arg| arg.help("Task group")),
    mut_arg("job", |arg| arg.help("Treat the name as a job, and choose one of its allocations"))
)]
pub(crate) struct NamedArgs {
    #[command(flatten)]
    args: Args,
}

pub(crate) async fn run_named(
    NamedArgs { mut args }: NamedArgs,
    connection: &Connection,
) -> Outcome {
    let client = connection.client();
    let words = args.command.iter().map(|word| ShellWord(word).to_string());
    let rest = words.fold(String::new(), |all, word| format!("{all} {word}"));
    if !args.job
        && let Some(found) =
            named::find(&client, &args.alloc, args.group.as_deref(), "exec", &rest).await?
    {
        // Where there is no choice, a task's name is the command, as in `exec proxy nginx -t`.
        if args.task.is_none()
            && found.task(None, "exec").is_err()
            && found.tasks.iter().any(|task| Some(&task.name) == args.command.first())
        {
            args.task = Some(args.command.remove(0));
            if args.command.first().is_some_and(|word| word == "--") {
                args.command.remove(0);
            }
        }
        let task = found.task(args.task.as_deref(), "exec")?;
        (args.job, args.group, args.task) = (true, Some(task.group), Some(task.name));
    }
    if args.command.is_empty() {
        args.command.push("sh".to_owned());
    }
    run(args, connection).await
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let client = connection.client();
    let alloc = select_alloc(&client, &args.alloc, args.job, args.group.as_deref()).await?;
    let task = select_task(&alloc, args.task.as_deref())?;
    let command = serde_json::to_string(&args.command)
        .map_err(|error| Failure::with_context("failed to exec into task", &error))?;
    args.session
        .run(&client, v1::exec(&alloc.id).with("task", &task).with("command", &command))
        .await
}

//! The `compose exec` command, and the sessions that `run`, `cp` and `top` also use.

use std::collections::BTreeMap;
use std::io::IsTerminal as _;

use futures::SinkExt as _;
use serde_json::json;
use stead_api_client::v1;
use stead_driver::{ExecOptions, ExecRequest, Operation, TerminalSize};
use stead_model::container::{Container, State};
use stead_sys::sort::CollectMap as _;
use tokio_tungstenite::tungstenite::Message;

use super::project::ProjectArgs;
use super::stack::Stack;
use crate::alloc::session;
use crate::client::{Client, Socket};
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::output;
use crate::request::failed;

/// Docker's exit code for a command that could not be executed.
const EXIT_CANNOT_EXECUTE: u8 = 126;

/// Run a command in a service's container
///
/// Exits with the command's exit code, or with 126 if it could not be run.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Service, followed by the command and its arguments
    #[arg(value_name = "service command", required = true, trailing_var_arg = true)]
    words: Vec<String>,
    /// Number of the replica [default: the first one that runs]
    #[arg(long, value_name = "N")]
    index: Option<u64>,
    /// Give the command all capabilities; needs `alloc-node-exec`
    #[arg(long)]
    privileged: bool,
    #[command(flatten)]
    process: ProcessArgs,
    #[command(flatten)]
    project: ProjectArgs,
}

// The flags that `exec` and `run` share.
#[derive(Debug, clap::Args)]
pub(crate) struct ProcessArgs {
    /// Run the command in the background
    #[arg(long, short)]
    pub(super) detach: bool,
    /// Environment variable; repeatable. A name alone passes on this shell's value
    #[arg(long, short, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    /// User of the command [default: the service's]
    #[arg(long, short, value_name = "USER[:GROUP]")]
    pub(super) user: Option<String>,
    /// Working directory [default: the service's]
    #[arg(long, short, value_name = "DIR")]
    pub(super) workdir: Option<String>,
    /// Allocate no terminal, even if stdin and stdout are terminals
    #[arg(long, short = 'T', alias = "no-TTY")]
    no_tty: bool,
    /// Allocate a terminal if stdin and stdout are terminals [default: true]
    #[arg(long, short, value_name = "BOOL", require_equals = true, num_args = 0..=1, default_missing_value = "true")]
    tty: Option<bool>,
    /// Forward stdin to the command [default: true]
    #[arg(long, short, value_name = "BOOL", require_equals = true, num_args = 0..=1, default_missing_value = "true")]
    interactive: Option<bool>,
}

impl ProcessArgs {
    pub(super) fn environment(&self) -> BTreeMap<String, String> {
        let entry = |text: &String| match text.split_once('=') {
            Some((name, value)) => Some((name.to_owned(), value.to_owned())),
            None => Some((text.clone(), std::env::var(text).ok()?)),
        };
        self.env.iter().filter_map(entry).collect_map()
    }

    pub(super) fn session(&self) -> session::Options {
        let stdin = !self.detach && self.interactive != Some(false);
        let is_terminal = std::io::stdin().is_terminal() && output::is_terminal();
        let tty = stdin && is_terminal && !self.no_tty && self.tty != Some(false);
        session::Options { stdin, tty, escape: None }
    }
}

/// Splits the arguments into the service and the command, which may follow a `--`.
pub(super) fn split(words: &[String]) -> (String, &[String]) {
    match words {
        [service, dashes, command @ ..] if dashes == "--" => (service.clone(), command),
        [service, command @ ..] => (service.clone(), command),
        [] => (String::new(), words),
    }
}

/// Starts an operation on a container.
pub(super) async fn open(
    client: &Client,
    container: &Container,
    operation: &Operation,
) -> Result<Socket, Failure> {
    let path = v1::container_session(&container.alloc_id).path;
    let context = format!("Error connecting to {}", container.name);
    let mut query = vec![("task", container.service.as_str())];
    if matches!(operation, Operation::Exec(_, options) if options.privileged) {
        query.push(("privileged", "true"));
    }
    let mut socket = client.websocket(&path, &query).await.map_err(failed(&context))?;
    let sent = socket.send(Message::text(json!(operation).to_string())).await;
    sent.map(|()| socket).map_err(|error| Failure::with_context(&context, &error))
}

pub(super) async fn run(args: Args, outer: ProjectArgs, connection: &Connection) -> Outcome {
    let ((service, command), process) = (split(&args.words), args.process);
    if command.is_empty() {
        return Err(Failure::new("No command was given")
            .hint(format!("for a shell, run `stead compose exec {service} sh`")));
    }
    let mut stack = Stack::open(args.project.after(outer), &[service], connection).await?;
    let container = stack.running(args.index.unwrap_or(0)).await?;
    if container.state != State::Running && !crate::job::sleep::is_sleeping(&container) {
        let (name, state) = (&container.name, container.state.as_str());
        return Err(Failure::new(format!("Container {name} is {state}")));
    }
    if stack.files.is_dry_run() {
        return Ok(0);
    }
    execute(&stack.client, &container, command, process, args.privileged).await
}

/// Like [`run_in`], for a task of a job file.
pub(crate) async fn run_in_job(
    client: &Client,
    job: &crate::resolve::JobRef,
    words: &[String],
    process: ProcessArgs,
) -> Outcome {
    let (task, command) = split(words);
    let all = super::find_containers(client, job, &mut 0).await?.unwrap_or_default();
    let found = all
        .iter()
        .filter(|it| it.service == task && it.state == State::Running)
        .min_by_key(|it| it.is_leaving);
    let container = found.ok_or_else(|| Failure::new(format!("Task \"{task}\" is not running")))?;
    if process.detach
        || process.user.is_some()
        || process.workdir.is_some()
        || !process.env.is_empty()
    {
        return execute(client, container, command, process, false).await;
    }
    // Every driver has this route.
    let (streams, command) = (process.session(), json!(command).to_string());
    let query = [
        ("task", task.as_str()),
        ("command", &command),
        ("tty", if streams.tty { "true" } else { "false" }),
    ];
    let socket = client.websocket(&v1::exec(&container.alloc_id).path, &query).await;
    session::run(socket.map_err(failed("Error connecting to the task"))?, streams).await
}

async fn execute(
    client: &Client,
    container: &Container,
    command: &[String],
    process: ProcessArgs,
    privileged: bool,
) -> Outcome {
    let streams = process.session();
    let size = streams.tty.then(session::stty_size).flatten();
    let request = ExecRequest {
        command: command.to_vec(),
        tty: streams.tty,
        size: size.map(|(height, width)| TerminalSize { width, height }),
        env: process.environment(),
    };
    let ProcessArgs { user, workdir: work_dir, detach, .. } = process;
    let options = ExecOptions { user, work_dir, privileged, detach };
    let socket = open(client, container, &Operation::Exec(request, options)).await?;
    session::run(socket, streams).await.map_err(|failure| failure.code(EXIT_CANNOT_EXECUTE))
}

/// Runs `compose -p NAME exec`.
pub(crate) async fn run_in(
    name: &str,
    words: Vec<String>,
    process: ProcessArgs,
    connection: &Connection,
) -> Outcome {
    let args =
        Args { words, index: None, privileged: false, process, project: ProjectArgs::named(name) };
    run(args, ProjectArgs::default(), connection).await
}

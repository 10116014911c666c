//! ◇ `alloc …`: status, checks, logs, exec, fs, signal, restart, stop.

mod checks;
mod control;
pub(super) mod exec;
pub(super) mod fs;
pub(super) mod logs;
mod session;
pub(super) mod status;
mod tail;

use serde_json::Value;

use super::connection::Connection;
use super::exit::{Failure, Outcome};
use super::format::{list, number, text};
use super::{connection, resolve};
use crate::cli::client::{Client, escape};

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Show an allocation
    Status(status::Args),
    /// Show what the checks of its services found
    Checks(checks::Args),
    /// Show what tasks wrote to stdout and stderr
    Logs(logs::Args),
    /// Run a command in a task
    Exec(exec::Args),
    /// Look at an allocation's files
    Fs(fs::Args),
    /// Send a signal to tasks
    Signal(control::SignalArgs),
    /// Start tasks again where they are
    Restart(control::RestartArgs),
    /// Stop an allocation; another is placed if its job wants one
    Stop(control::StopArgs),
}

pub(super) async fn run(command: Command, connection: &Connection) -> Outcome {
    match command {
        Command::Status(args) => status::run(args, connection).await,
        Command::Checks(args) => checks::run(args, connection).await,
        Command::Logs(args) => logs::run(args, connection).await,
        Command::Exec(args) => exec::run(args, connection).await,
        Command::Fs(args) => fs::run(args, connection).await,
        Command::Signal(args) => control::signal(args, connection).await,
        Command::Restart(args) => control::restart(args, connection).await,
        Command::Stop(args) => control::stop(args, connection).await,
    }
}

/// The allocation that was named: by its id, or with `is_job` the newest running one of that job (and group). When none
/// runs it is the newest: what a batch job left is looked at when it is over.
async fn named(
    client: &Client,
    name: &str,
    is_job: bool,
    group: Option<&str>,
) -> Result<Value, Failure> {
    if !is_job {
        return resolve::alloc(client, name).await;
    }
    let (namespace, id) = resolve::job(client, name).await?;
    let path = format!("/v1/job/{}/allocations", escape(&id));
    let what = "Error fetching allocations";
    let allocs: Vec<Value> = client
        .get_json(&path, &[("namespace", &namespace)])
        .await
        .map_err(connection::failed(what))?;
    let of_group = |alloc: &&Value| group.is_none_or(|group| text(alloc, "TaskGroup") == group);
    let newest = allocs
        .iter()
        .filter(of_group)
        .max_by_key(|a| (text(a, "ClientStatus") == "running", number(a, "CreateIndex")));
    let newest = newest.ok_or_else(|| {
        let group = group.map(|group| format!(" in group \"{group}\"")).unwrap_or_default();
        Failure::new(format!("No allocations found for job \"{id}\"{group}"))
    })?;
    resolve::alloc(client, text(newest, "ID")).await
}

/// The task that was named, or the only one there is.
fn task_of(alloc: &Value, name: Option<&str>) -> Result<String, Failure> {
    let group = list(&alloc["Job"], "TaskGroups")
        .iter()
        .find(|g| text(g, "Name") == text(alloc, "TaskGroup"));
    let tasks: Vec<&str> = group
        .map(|group| list(group, "Tasks").iter().map(|task| text(task, "Name")).collect())
        .unwrap_or_default();
    match name {
        Some(name) if tasks.contains(&name) => Ok(name.to_owned()),
        Some(name) => Err(Failure::new(format!(
            "Could not find task named: {name}, found:\n{}",
            tasks.join("\n")
        ))),
        None if tasks.len() == 1 => Ok(tasks[0].to_owned()),
        None => Err(Failure::new(format!(
            "Allocation \"{}\" is running the following tasks:\n{}\n\nPlease specify the task.",
            super::format::id(text(alloc, "ID"), false),
            tasks.iter().map(|task| format!("  * {task}")).collect::<Vec<_>>().join("\n")
        ))),
    }
}

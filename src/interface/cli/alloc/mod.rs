//! The `alloc` commands, and the allocation and task selection that they share.

pub(super) mod action;
pub(super) mod checks;
mod control;
pub(super) mod exec;
pub(super) mod fs;
pub(crate) mod lines;
pub(super) mod logs;
mod named;
pub(super) mod session;
pub(super) mod status;
pub(super) mod tail;

use stead_api_client::v1;
use stead_view::Allocation;

use super::client::Client;
use super::connection::Connection;
use super::exit::{Failure, Outcome};
use super::resolve;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    Status(status::Args),
    Checks(checks::Args),
    Logs(logs::Args),
    Exec(exec::Args),
    Fs(fs::Args),
    Signal(control::SignalArgs),
    Restart(control::RestartArgs),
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

/// Resolves `name` as an allocation ID prefix, or as a job if `is_job`.
///
/// For a job, returns the newest running allocation (of `group`, if given). If none is running,
/// returns the newest one, so that a finished batch job can be inspected. A periodic or
/// parameterized job stands for its newest launch.
async fn select_alloc(
    client: &Client,
    name: &str,
    is_job: bool,
    group: Option<&str>,
) -> Result<Allocation, Failure> {
    if !is_job {
        return resolve::alloc(client, name).await;
    }
    let job = resolve::job(client, name).await?;
    let context = "Error fetching allocations";
    let mut allocs = client.call(job.at(v1::job_allocs), context).await?;
    if allocs.is_empty()
        && let Some(launch) = super::job::launches::newest_placed(client, &job).await?
    {
        super::output::note(format!("Using launch \"{}\"", launch.id));
        allocs = client.call(launch.at(v1::job_allocs), context).await?;
    }
    let in_group =
        allocs.iter().filter(|alloc| group.is_none_or(|group| alloc.task_group == group));
    let newest = in_group.max_by_key(|alloc| (alloc.is_running(), alloc.create_index));
    let newest = newest.ok_or_else(|| {
        let group = group.map(|group| format!(" in group \"{group}\"")).unwrap_or_default();
        Failure::new(format!("No allocations found for job \"{}\"{group}", job.id))
    })?;
    resolve::alloc(client, &newest.id).await
}

/// Returns the task called `name`, or the allocation's only task if `name` is `None`.
fn select_task(alloc: &Allocation, name: Option<&str>) -> Result<String, Failure> {
    let group = alloc.job.task_groups.iter().find(|group| group.name == alloc.task_group);
    let tasks: Vec<&str> =
        group.iter().flat_map(|group| &group.tasks).map(|task| task.name.as_str()).collect();
    match name {
        Some(name) if tasks.contains(&name) => Ok(name.to_owned()),
        Some(name) => Err(Failure::new(format!(
            "Could not find task named: {name}, found:\n{}",
            tasks.join("\n")
        ))),
        None if tasks.len() == 1 => Ok(tasks[0].to_owned()),
        None => Err(Failure::new(format!(
            "Allocation \"{}\" is running the following tasks:\n{}\n\nPlease specify the task.",
            super::format::id(&alloc.id, false),
            tasks.iter().map(|task| format!("  * {task}")).collect::<Vec<_>>().join("\n")
        ))),
    }
}

//! Resolves the name that `stead logs` and `stead exec` take: a job, a project or an allocation.

use stead_api_client::v1;

use stead_model::project::PROJECT_META;
use stead_sys::escape::ShellWord;

use crate::client::Client;
use crate::exit::Failure;
use crate::resolve::{self, JobRef};

/// A task of a job.
#[derive(Debug, Clone)]
pub(super) struct TaskName {
    pub(super) group: String,
    pub(super) name: String,
    /// Whether the task has no `lifecycle` block.
    is_main: bool,
}

/// A job with its tasks.
#[derive(Debug)]
pub(super) struct NamedJob {
    pub(super) job: JobRef,
    pub(super) is_project: bool,
    pub(super) tasks: Vec<TaskName>,
    /// The arguments that follow the job in a hint.
    rest: String,
}

/// Returns the job `name` with the tasks of `group`, or `None` if `name` is an allocation ID.
/// A hint starts with `command`, and ends with `rest`.
pub(super) async fn find(
    client: &Client,
    name: &str,
    group: Option<&str>,
    command: &str,
    rest: &str,
) -> Result<Option<NamedJob>, Failure> {
    let could_be_id = name.chars().all(|c| c.is_ascii_hexdigit() || c == '-');
    let job = match resolve::job(client, name).await {
        Ok(job) if job.id == name || !could_be_id => job,
        Err(failure) if !could_be_id => {
            let hint = service_hint(client, name, command, rest).await.or(failure.hint);
            return Err(Failure { hint, ..failure });
        }
        _ => return Ok(None),
    };
    let stored: v1::JobOutline =
        client.call(job.at(v1::job).read_as(), "Error querying job").await?;
    let mut tasks = Vec::new();
    for owner in stored.task_groups {
        tasks.extend(owner.tasks.into_iter().map(|task| TaskName {
            group: owner.name.clone(),
            name: task.name,
            is_main: task.lifecycle.is_none(),
        }));
    }
    if tasks.iter().any(|task| Some(task.group.as_str()) == group) {
        tasks.retain(|task| Some(task.group.as_str()) == group);
    } else if let Some(group) = group {
        return Err(Failure::new(format!("Job \"{}\" has no group \"{group}\"", job.id))
            .hint(format!("`stead status {}` lists its groups", ShellWord(&job.id))));
    }
    Ok(Some(NamedJob {
        job,
        is_project: stored.meta.contains_key(PROJECT_META),
        tasks,
        rest: rest.to_owned(),
    }))
}

/// Returns the fix if `name` is a task, a service or a container, and not its job.
async fn service_hint(client: &Client, name: &str, command: &str, rest: &str) -> Option<String> {
    let allocs = client.find(v1::allocs()).await?;
    let container = name.trim_end_matches(|c: char| c.is_ascii_digit());
    allocs.iter().find_map(|alloc| {
        let (job, mut tasks) = (alloc.job_id.as_str(), alloc.task_states.keys());
        let task = tasks.find(|task| *task == name || format!("{job}-{task}-") == container)?;
        let (task, job) = (ShellWord(task), ShellWord(job));
        Some(format!("name its job or project, as in `stead {command} -task {task} {job}{rest}`"))
    })
}

impl NamedJob {
    /// Returns the task `name`, or else the only main task. `command` is for the hint.
    pub(super) fn task(&self, name: Option<&str>, command: &str) -> Result<TaskName, Failure> {
        let is_selected = |task: &&TaskName| name.map_or(task.is_main, |name| task.name == name);
        let selected: Vec<&TaskName> = self.tasks.iter().filter(is_selected).collect();
        let (id, noun) = (&self.job.id, if self.is_project { "service" } else { "task" });
        let text = match (selected.as_slice(), name) {
            ([task], _) => return Ok((*task).clone()),
            ([], Some(name)) => format!("\"{id}\" has no {noun} \"{name}\""),
            _ => format!("\"{id}\" has several {noun}s"),
        };
        let choices = self.tasks.iter().map(|TaskName { group, name, .. }| {
            let is_unique = self.tasks.iter().filter(|other| other.name == *name).count() == 1;
            let (group, name, id) = (ShellWord(group), ShellWord(name), ShellWord(id));
            let group = if is_unique { String::new() } else { format!(" -group {group}") };
            format!("  stead {command}{group} -task {name} {id}{}", self.rest)
        });
        let choices = choices.collect::<Vec<_>>().join("\n");
        Err(Failure::new(text).hint(format!("select one:\n{choices}")))
    }
}

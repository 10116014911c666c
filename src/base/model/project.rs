//! The `meta` keys with which the groups of a job behave like the services of a Compose project.
//!
//! They are `meta` keys so that the job stays valid for Nomad. A task's key overrides its group's.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};

use super::allocation::{Allocation, ClientStatus};
use super::group::TaskGroup;
use super::job::{Job, JobType};
use super::task::Task;

/// Job key with the name of the project. It makes the job's `network_aliases` private to its
/// networks, applies `memory_max` to its containers, and allows secrets in their commands.
pub const PROJECT_META: &str = "stead_project";
/// Group key: the networks in which the group's `network_aliases` resolve, separated by commas.
pub const NETWORKS_META: &str = "stead_networks";
/// Task key: the tasks to wait for, such as `db:healthy,migrate:completed,cache:started`.
pub const DEPENDS_ON_META: &str = "stead_depends_on";
/// Task key: `optional` or `required`. See [`Completion`].
pub const COMPLETION_META: &str = "stead_completion";
/// Task key: the hard CPU limit of a container, in cores.
pub const CPU_LIMIT_META: &str = "stead_cpu_limit";
/// Task key: runs the image's `HEALTHCHECK`. The value is a JSON object that overrides its fields.
pub const HEALTHCHECK_META: &str = "stead_healthcheck";
/// Task key: with `never`, a missing image is an error instead of a pull.
pub const PULL_POLICY_META: &str = "stead_pull_policy";
/// Task key that only the servers set: a management token submitted the task's host paths.
pub const HOST_PATHS_META: &str = "stead_host_paths";
/// Group key with the external volumes that the group mounts, separated by spaces.
pub const EXTERNAL_VOLUMES_META: &str = "stead_external_volumes";
/// Follows a project's name in the volume with its read-only files from git.
pub const GIT_FILES_SUFFIX: &str = "_git-files";
/// Follows a project's name in the volume with its writable files from git.
pub const GIT_DATA_SUFFIX: &str = "_git-data";

/// Job key of a container from `compose run`: `remove` or `keep` it after its exit. The job's
/// [`PROJECT_META`] names the project beside which it runs.
pub const ONE_OFF_META: &str = "stead_one_off";
/// Follows the project's name in the ID of such a job. No project has a dot in its name.
pub const ONE_OFF_INFIX: &str = ".run-";
/// Task key of a one-off container: the service whose network namespace it joins.
pub const NETWORK_OF_META: &str = "stead_network_of";

/// Start of the job's description, which ends with the project's directory. Unlike a change of
/// `meta`, a change of the description replaces no task.
pub const DESCRIPTION: &str = "Compose project in ";

/// Maximum number of entries in [`DEPENDS_ON_META`] and in [`NETWORKS_META`].
pub const MAX_ENTRIES: usize = 64;

/// The keys of a container's `config` in which a project may reference secrets.
pub const COMMAND_KEYS: [&str; 3] = ["entrypoint", "command", "args"];

/// The state that a dependency must reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    /// The task runs, or has completed.
    Started,
    /// The task runs and its checks pass.
    Healthy,
    /// The task has exited with code 0.
    Completed,
}

impl Condition {
    /// Returns the name in [`DEPENDS_ON_META`].
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Started => "started",
            Self::Healthy => "healthy",
            Self::Completed => "completed",
        }
    }
}

/// An entry of [`DEPENDS_ON_META`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Dependency<'a> {
    /// Name of a task of the same job.
    pub task: &'a str,
    /// The state to wait for.
    pub condition: Condition,
}

impl<'a> Dependency<'a> {
    fn parse(entry: &'a str) -> Option<Self> {
        let (task, name) = entry.rsplit_once(':').unwrap_or((entry, "started"));
        let all = [Condition::Started, Condition::Healthy, Condition::Completed];
        Some(Self { task, condition: all.into_iter().find(|one| one.as_str() == name)? })
    }
}

/// The meaning of exit code 0 for a main task of a service job, which normally restarts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Completion {
    /// The task is done, and is not restarted. It is also healthy while it runs.
    Optional,
    /// The same, but the task is healthy only once it is done.
    Required,
}

fn meta<'a>(group: &'a TaskGroup, task: &'a Task, key: &str) -> Option<&'a str> {
    task.meta.get(key).or_else(|| group.meta.get(key)).map(String::as_str)
}

fn entries(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|entry| !entry.is_empty())
}

/// Whether the job is a project.
pub fn is_project(job: &Job) -> bool {
    job.meta.contains_key(PROJECT_META)
}

/// Start of the paths of all stored projects, in the variables of `_maintenance`.
pub const RECORDS_PREFIX: &str = "projects/";
/// Last segment of the path of [`record_key`].
pub const RECORD_HEAD: &str = "head";

/// Returns the start of the paths of one stored project.
pub fn record_prefix(key: &crate::JobKey) -> String {
    format!("{RECORDS_PREFIX}{}/{}/", key.namespace, key.id)
}

/// Returns the variable that exists as long as the stored project does.
pub fn record_key(key: &crate::JobKey) -> crate::VariableKey {
    crate::VariableKey::new(crate::acl::MAINTENANCE_NAMESPACE, record_prefix(key) + RECORD_HEAD)
}

/// Whether the job is a container from `compose run`.
pub fn is_one_off(job: &Job) -> bool {
    job.meta.contains_key(ONE_OFF_META)
}

/// Returns the directory from which a project was started, as its submitter claims it.
pub fn directory(job: &Job) -> Option<&str> {
    job.ui.as_ref().filter(|_| is_project(job))?.description.strip_prefix(DESCRIPTION)
}

/// Whether `memory_max` applies to the group without memory oversubscription. That grants nothing
/// new, because any container can set `memory_hard_limit`.
pub fn allows_memory_max(job: &Job, group: &TaskGroup) -> bool {
    is_project(job) && group.tasks.iter().all(Task::is_container)
}

/// Whether the task may mount host paths on a node without `volumes { enabled = true }`.
pub fn may_mount_host_paths(task: &Task) -> bool {
    task.meta.contains_key(HOST_PATHS_META)
}

/// Returns the name of the network that a project's groups are in by default.
pub fn default_network(job_id: &str) -> String {
    format!("{job_id}_default")
}

/// Returns the group's networks. Empty if its aliases belong to the whole namespace.
pub fn networks(job: &Job, group: &TaskGroup) -> Vec<String> {
    match group.meta.get(NETWORKS_META) {
        Some(list) if entries(list).next().is_some() => {
            entries(list).take(MAX_ENTRIES).map(str::to_owned).collect()
        }
        _ if is_project(job) => vec![default_network(&job.id)],
        _ => Vec::new(),
    }
}

/// Returns the valid dependencies of a task.
pub fn dependencies<'a>(
    group: &'a TaskGroup,
    task: &'a Task,
) -> impl Iterator<Item = Dependency<'a>> {
    let list = meta(group, task, DEPENDS_ON_META).unwrap_or_default();
    entries(list).take(MAX_ENTRIES).filter_map(Dependency::parse)
}

/// Returns the group of each task name. If several groups have a name, the first one counts.
pub fn groups_by_task(job: &Job) -> BTreeMap<&str, &TaskGroup> {
    let groups = job.task_groups.iter().rev();
    groups.flat_map(|group| group.tasks.iter().map(move |task| (&*task.name, group))).collect()
}

/// Returns the names of the other groups that each group waits for.
pub fn group_dependencies(job: &Job) -> BTreeMap<&str, BTreeSet<&str>> {
    let owners = groups_by_task(job);
    let mut found: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for group in &job.task_groups {
        let wanted = group.tasks.iter().flat_map(|task| dependencies(group, task));
        for owner in wanted.filter_map(|one| owners.get(one.task)) {
            if owner.name != group.name {
                found.entry(&group.name).or_default().insert(&owner.name);
            }
        }
    }
    found
}

/// Returns the task's [`COMPLETION_META`], if it is valid.
pub fn completion(group: &TaskGroup, task: &Task) -> Option<Completion> {
    match meta(group, task, COMPLETION_META)? {
        "optional" => Some(Completion::Optional),
        "required" => Some(Completion::Required),
        _ => None,
    }
}

/// Returns the task's [`CPU_LIMIT_META`], if it is valid.
pub fn cpu_limit(group: &TaskGroup, task: &Task) -> Option<f64> {
    let cores: f64 = meta(group, task, CPU_LIMIT_META)?.parse().ok()?;
    (cores.is_finite() && cores > 0.0).then_some(cores)
}

/// Whether an allocation of a service job has done its work. It keeps its place in the group until
/// the group changes or the job is stopped.
pub fn has_completed(alloc: &Allocation) -> bool {
    let may_complete =
        |group: &TaskGroup| group.tasks.iter().any(|task| completion(group, task).is_some());
    alloc.client_status == ClientStatus::Complete
        && !alloc.is_server_terminal()
        && alloc.job.as_ref().is_some_and(|job| job.kind == JobType::Service)
        && alloc.group().is_some_and(may_complete)
        && !alloc.task_states.is_empty()
        && alloc.task_states.values().all(|task| task.is_successful() && !task.was_ended())
}

/// Returns a message for each invalid key of the job's tasks.
pub fn invalid_settings(job: &Job) -> Vec<String> {
    let (owners, mut problems) = (groups_by_task(job), Vec::new());
    let mut waiting: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for group in &job.task_groups {
        for task in &group.tasks {
            let mut report = |key: &str, expected: &str| {
                let name = &task.name;
                problems
                    .push(format!("task \"{name}\": invalid meta `{key}`: expected {expected}"));
            };
            if meta(group, task, COMPLETION_META).is_some() && completion(group, task).is_none() {
                report(COMPLETION_META, "`optional` or `required`");
            }
            if meta(group, task, CPU_LIMIT_META).is_some() && cpu_limit(group, task).is_none() {
                report(CPU_LIMIT_META, "a number of cores, such as `1.5`");
            }
            if crate::container::hooks::Hooks::of(task).is_none() {
                report(
                    crate::container::HOOKS_META,
                    "the JSON that `stead compose convert` writes",
                );
            }
            let known = dependencies(group, task).filter(|one| owners.contains_key(one.task));
            let known: Vec<&str> = known.map(|one| one.task).collect();
            if known.len() < meta(group, task, DEPENDS_ON_META).map_or(0, |it| entries(it).count())
            {
                let expected = "at most 64 entries such as `db:healthy`, with a task of the job and \
                                `started`, `healthy` or `completed`; the others are ignored";
                report(DEPENDS_ON_META, expected);
            }
            if !known.is_empty() {
                waiting.entry(&task.name).or_default().extend(known);
            }
        }
    }
    problems.extend(first_in_cycle(&waiting).map(|name| {
        format!("task \"{name}\" will not start: the `{DEPENDS_ON_META}` keys form a cycle")
    }));
    problems
}

/// Returns a task that is in a cycle or waits for one, by Kahn's algorithm.
fn first_in_cycle<'a>(waiting: &BTreeMap<&'a str, BTreeSet<&'a str>>) -> Option<&'a str> {
    let mut dependents: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    let mut open: BTreeMap<&str, usize> = BTreeMap::new();
    for (task, wanted) in waiting {
        open.insert(task, wanted.len());
        for one in wanted {
            dependents.entry(one).or_default().push(task);
        }
    }
    let mut ready: Vec<&str> =
        dependents.keys().copied().filter(|task| !waiting.contains_key(task)).collect();
    while let Some(started) = ready.pop() {
        for task in dependents.remove(started).unwrap_or_default() {
            let count = open.entry(task).or_default();
            *count = count.saturating_sub(1);
            ready.extend((*count == 0).then_some(task));
        }
    }
    open.into_iter().find(|(_, count)| *count > 0).map(|(task, _)| task)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn job(tasks: &[(&str, &str)]) -> Job {
        let group = |(name, list): &(&str, &str)| json!({"Name": name, "Tasks": [{"Name": name, "Meta": {DEPENDS_ON_META: list}}]});
        let groups: Vec<Value> = tasks.iter().map(group).collect();
        serde_json::from_value(json!({"ID": "p", "TaskGroups": groups})).unwrap()
    }

    #[test]
    fn dependencies_name_tasks_and_must_not_form_a_cycle() {
        let valid = job(&[("web", "db:healthy, init:completed"), ("init", "db"), ("db", "")]);
        assert_eq!(invalid_settings(&valid), [""; 0]);
        assert_eq!(group_dependencies(&valid)["web"], ["db", "init"].into());
        for (list, expected) in
            [("db:ready", "invalid meta"), ("cache", "invalid meta"), ("web", "cycle")]
        {
            let problems = invalid_settings(&job(&[("web", "db"), ("db", list)]));
            assert!(problems.len() == 1 && problems[0].contains(expected), "{problems:?}");
        }
    }

    #[test]
    fn only_projects_and_groups_that_name_one_have_a_network() {
        let (mut job, mut group) = (job(&[]), TaskGroup::default());
        assert_eq!(networks(&job, &group), [""; 0]);
        job.meta.insert(PROJECT_META.into(), "p".into());
        assert_eq!(networks(&job, &group), ["p_default"]);
        group.meta.insert(NETWORKS_META.into(), "proxy, p_back".into());
        assert_eq!(networks(&job, &group), ["proxy", "p_back"]);
    }
}

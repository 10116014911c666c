//! The `meta` keys with which the groups of a job behave like the services of a Compose project.
//!
//! They are `meta` keys so that the job stays valid for Nomad. A task's key overrides its group's.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};

use stead_sys::sort::CollectMap as _;

use super::allocation::{Allocation, ClientStatus};
use super::group::TaskGroup;
use super::job::{Job, JobType};
use super::task::Task;
use crate::job_meta::{self, HOOKS_META, Parsed, invalid};
pub use crate::job_meta::{
    COMPLETION_META, CPU_LIMIT_META, DEPENDS_ON_META, EXTERNAL_VOLUMES_META, HEALTHCHECK_META,
    HOST_PATHS_META, NETWORK_OF_META, NETWORKS_META, ONE_OFF_META, PROJECT_META, PULL_POLICY_META,
};

/// Follows a project's name in the volume with its read-only files from git.
pub const GIT_FILES_SUFFIX: &str = "_git-files";
/// Follows a project's name in the volume with its writable files from git.
pub const GIT_DATA_SUFFIX: &str = "_git-data";

/// Follows the project's name in the ID of such a job. No project has a dot in its name.
pub const ONE_OFF_INFIX: &str = ".run-";

/// Start of the job's description, which ends with the project's directory. Unlike a change of
/// `meta`, a change of the description replaces no task.
pub const DESCRIPTION: &str = "Compose project in ";

/// Maximum number of entries in [`DEPENDS_ON_META`] and in [`NETWORKS_META`].
pub const MAX_ENTRIES: usize = 64;

/// The keys of a container's `config` in which a project may reference secrets.
pub const COMMAND_KEYS: [&str; 3] = ["entrypoint", "command", "args"];

stead_sys::text_enum! {
    /// The state that a dependency must reach.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub enum Condition {
        /// The task runs, or has completed.
        Started = "started",
        /// The task runs and its checks pass.
        Healthy = "healthy",
        /// The task has exited with code 0.
        Completed = "completed",
    }
    /// Returns the name in [`DEPENDS_ON_META`].
    pub fn as_str;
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

fn entries(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|entry| !entry.is_empty())
}

/// Whether the job is a project.
pub fn is_project(job: &Job) -> bool {
    job_meta::project(job).is_set()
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
    job_meta::one_off(job).is_set()
}

/// Joins the ID of a job and a random end in the ID of the child that tests one of its dumps.
#[doc(hidden)]
pub const DUMP_TEST_INFIX: &str = "/dispatch-dump-test-";

/// Whether the job only tests a dump, so that none of its files is data.
#[doc(hidden)]
pub fn is_dump_test(job: &Job) -> bool {
    !job.parent_id.is_empty()
        && job.id.strip_prefix(&job.parent_id).is_some_and(|it| it.starts_with(DUMP_TEST_INFIX))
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
    crate::grant::has(task, crate::grant::HOST_PATHS)
}

/// Returns the name of the network that a project's groups are in by default.
pub fn default_network(job_id: &str) -> String {
    format!("{job_id}_default")
}

/// Returns the group's networks. Empty if its aliases belong to the whole namespace.
pub fn networks(job: &Job, group: &TaskGroup) -> Vec<String> {
    match job_meta::networks(group).text {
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
    let list = job_meta::depends_on(group, task).text.unwrap_or_default();
    entries(list).take(MAX_ENTRIES).filter_map(Dependency::parse)
}

/// Returns the group of each task name. If several groups have a name, the first one counts.
pub fn groups_by_task(job: &Job) -> BTreeMap<&str, &TaskGroup> {
    let groups = job.task_groups.iter().rev();
    groups.flat_map(|group| group.tasks.iter().map(move |task| (&*task.name, group))).collect_map()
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
    job_meta::completion(group, task).value()
}

pub(crate) fn parse_completion(text: &str) -> Parsed<Completion> {
    match text {
        "optional" => Ok(Completion::Optional),
        "required" => Ok(Completion::Required),
        _ => Err("`optional` or `required`"),
    }
}

/// Returns the task's [`CPU_LIMIT_META`], if it is valid.
pub fn cpu_limit(group: &TaskGroup, task: &Task) -> Option<f64> {
    job_meta::cpu_limit(group, task).value()
}

pub(crate) fn parse_cores(text: &str) -> Parsed<f64> {
    let cores = text.parse().ok().filter(|cores: &f64| cores.is_finite() && *cores > 0.0);
    cores.ok_or("a number of cores, such as `1.5`")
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
            let mut errors = Vec::from_iter(job_meta::completion(group, task).error());
            errors.extend(job_meta::cpu_limit(group, task).error());
            if crate::container::hooks::Hooks::of(task).is_none() {
                errors.push(invalid(HOOKS_META, "the JSON that `stead compose convert` writes"));
            }
            let known = dependencies(group, task).filter(|one| owners.contains_key(one.task));
            let known: Vec<&str> = known.map(|one| one.task).collect();
            if known.len() < entries(job_meta::depends_on(group, task).text.unwrap_or("")).count() {
                let expected = "at most 64 entries such as `db:healthy`, with a task of the job and \
                                `started`, `healthy` or `completed`; the others are ignored";
                errors.push(invalid(DEPENDS_ON_META, expected));
            }
            problems.extend(errors.iter().map(|it| format!("task \"{}\": {it}", task.name)));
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

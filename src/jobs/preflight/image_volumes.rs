//! Data in the `VOLUME` paths of an image that an update would not refresh, or would lack.
//! Pure: no I/O, clock or randomness.

use stead_model::host_volume::named_key;
use stead_model::image_volume::{self, Content};
use stead_model::{Job, JobType, Task, TaskGroup, project};
use stead_state::State;

/// Instances of a group whose volumes are examined.
const MAX_INSTANCES: u64 = 64;

/// Returns the containers of a job that may have such a volume.
fn containers(job: &Job) -> impl Iterator<Item = (&TaskGroup, &Task)> {
    let applies =
        matches!(job.kind, JobType::Service | JobType::System) && !project::is_project(job);
    let groups = job.task_groups.iter().filter(move |_| applies);
    let tasks = groups.flat_map(|group| group.tasks.iter().map(move |task| (group, task)));
    tasks.filter(|(_, task)| task.is_container())
}

/// Returns the name and the content of each volume of a task.
fn volumes(
    job: &Job,
    group: &TaskGroup,
    task: &Task,
    state: &State,
) -> Vec<(String, Option<Content>)> {
    let mut found = Vec::new();
    for index in 0..u64::try_from(group.count).unwrap_or(0).min(MAX_INSTANCES) {
        let name = image_volume::name(job, &group.name, &task.name, index);
        let key = named_key(&job.namespace, &name);
        let nodes = state.nodes().filter(|node| node.host_volumes.contains_key(&key));
        found.extend(nodes.map(|node| (name.clone(), Content::of(node, &job.namespace, &name))));
    }
    found
}

pub(crate) fn warnings(job: &Job, state: &State) -> Vec<String> {
    let hidden = containers(job).filter_map(|(group, task)| hidden_files(job, group, task, state));
    let open =
        left_by_canaries(job, state).into_iter().filter(|(.., it)| *it == Some(Content::Empty));
    let open = open.map(|(task, name, _)| format!(
    "task {task:?} has saved nothing in volume `{name}` yet, and with canaries each allocation \
         starts empty; hint: set `canary = 0` if it has data, or else the meta `{}` to `discard`",
    image_volume::META
));
    hidden.chain(open).chain(canary_errors(job, state)).collect()
}

fn hidden_files(job: &Job, group: &TaskGroup, task: &Task, state: &State) -> Option<String> {
    let image = |task: &Task| task.config.as_ref()?.get("image").cloned();
    let stored = state.job(&job.key()).and_then(|old| {
        let group = old.group(&group.name)?;
        group.task(&task.name).filter(|task| image_volume::is_kept(old, group, task, true))
    });
    if stored.and_then(image) == image(task) || image_volume::choice(job, group, task).is_some() {
        return None;
    }
    volumes(job, group, task, state).into_iter().find_map(|(name, content)| {
        let Content::Hiding(path) = content? else { return None };
        Some(format!(
            "task {:?} has data in {path:?}, so volume `{name}` may hide the new image's files; {}",
            task.name,
            image_volume::hiding_hint()
        ))
    })
}

/// Returns the task, the name and the content of the volumes that canaries do not mount.
fn left_by_canaries<'a>(job: &'a Job, state: &State) -> Vec<(&'a str, String, Option<Content>)> {
    let mut found = Vec::new();
    for (group, task) in containers(job) {
        let has_canaries = group.update.as_ref().is_some_and(|update| update.canary > 0);
        if has_canaries && image_volume::choice(job, group, task) != Some(false) {
            let all = volumes(job, group, task, state).into_iter();
            found.extend(all.map(|(name, content)| (task.name.as_str(), name, content)));
        }
    }
    found
}

/// Describes the tasks whose canaries would lack their data.
pub(crate) fn canary_errors(job: &Job, state: &State) -> Vec<String> {
    let all = left_by_canaries(job, state).into_iter();
    let with_data = all.filter(|(.., it)| {
        !matches!(it, Some(Content::Unchanged | Content::InUse | Content::Empty))
    });
    let describe = |(task, name, _)| {
        format!(
            "task {task:?} will not start: a canary would lack its data in volume `{name}`; hint: set \
             `canary = 0`, or the meta `{}` to `discard`",
            image_volume::META
        )
    };
    with_data.map(describe).collect()
}

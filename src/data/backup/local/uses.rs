//! The data that jobs mount, according to their definitions. Stopped jobs have no other record.
//!
//! Pure: no I/O, clock or randomness.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use stead_model::bind_mount::bind_mounts;
use stead_model::volume_claim::VolumeClaims;
use stead_model::{
    Job, JobType, Task, TaskGroup, host_volume, image_volume, named_volume, project,
};

use crate::details::TaskImage;
use crate::manifest::{ANONYMOUS, JobRef};
use crate::options::{Purpose, TaskOptions};

/// [`Use::task`] of a project's files, and the name by which a job excludes them.
pub(crate) const PROJECT_FILES: &str = "project-files";

/// The reason with which a node of version 0.3.0 skips a sticky disk. Later ones save it.
pub(crate) const EPHEMERAL: &str = "ephemeral disks are not backed up";
/// Instances of a group whose volumes are attributed to it while it is stopped.
pub(crate) const MAX_INSTANCES: u64 = 64;

/// The source of a mount.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Source {
    /// The volume that a `volume` block reaches by this name.
    Block(String),
    /// A Docker named volume of the job's namespace.
    Named(String),
    /// A path on the host.
    Path(PathBuf),
    /// Data that is not backed up.
    Unsupported {
        /// Its name in reports.
        name: String,
        /// The reason.
        reason: String,
    },
}

/// One mount of one task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Use {
    /// The job, or the parent of a periodic or dispatched run.
    pub job: JobRef,
    /// The mounted data.
    pub source: Source,
    /// Path in the task. Empty if it is unknown.
    pub target: PathBuf,
    /// Whether the mount is writable.
    pub writes: bool,
    /// The task's options.
    pub options: TaskOptions,
    /// Name of the task. In requests to a node, it starts with the group and a slash.
    pub task: String,
}

/// Returns the job to which the data of `job` belongs.
pub fn owner(job: &Job) -> JobRef {
    let key = VolumeClaims::owner(job);
    JobRef { namespace: key.namespace.to_string(), id: key.id.to_string() }
}

/// Returns the mounts of the instance of `group` with this index. Host paths that contain variables
/// are left out.
pub fn declared(job: &Job, group: &TaskGroup, index: u64) -> Vec<Use> {
    let mut uses = Vec::new();
    for task in &group.tasks {
        let options = TaskOptions::of(job, group, task);
        for (source, target, writes) in mounts(job, group, task, index) {
            let (job, options, task) = (owner(job), options.clone(), task.name.clone());
            uses.push(Use { job, source, target: target.into(), writes, options, task });
        }
    }
    uses
}

/// Like [`declared`], with the volumes of images, the options for `purpose`, and [`task_key`]s.
pub(crate) fn of_instance(job: &Job, group: &TaskGroup, index: u64, purpose: Purpose) -> Vec<Use> {
    let mut uses = Vec::new();
    for task in &group.tasks {
        let mut mounts = mounts(job, group, task, index);
        if image_volume::is_kept(job, group, task, true) {
            let name = image_volume::name(job, &group.name, &task.name, index);
            mounts.push((Source::Named(name), "", true));
        }
        for (source, target, writes) in mounts {
            let (options, task) =
                (purpose.options(job, group, task), task_key(&group.name, &task.name));
            uses.push(Use {
                job: owner(job),
                source,
                target: target.into(),
                writes,
                options,
                task,
            });
        }
    }
    uses
}

/// Gives the mounts of each task the options that it has in a `newer` definition.
pub(crate) fn adopt_options(older: &mut [Use], newer: &[Use]) {
    for old in older {
        if let Some(new) = newer.iter().find(|it| it.job == old.job && it.task == old.task) {
            old.options.clone_from(&new.options);
        }
    }
}

/// Returns the [`Use::task`] that identifies a task within its job.
pub(crate) fn task_key(group: &str, task: &str) -> String {
    format!("{group}/{task}")
}

/// Returns the name of a group's sticky disk.
pub(crate) fn disk_name(job: &Job, group: &TaskGroup) -> String {
    format!("ephemeral disk of {}.{}", owner(job).id, group.name)
}

/// Returns the group in a [`task_key`]. The name of a task has no slash.
pub(crate) fn group_of(used: &Use) -> &str {
    used.task.rsplit_once('/').map_or("", |(group, _)| group)
}

/// Returns the [`image`] of each container of each job.
pub(crate) fn images(state: &stead_state::State) -> Vec<TaskImage> {
    let mut images = Vec::new();
    for job in state.jobs().filter(|job| job.parent_id.is_empty() && !project::is_one_off(job)) {
        for group in &job.task_groups {
            images.extend(group.tasks.iter().filter_map(|task| image(job, group, task)));
        }
    }
    images
}

/// Returns the image of a container as far as its job defines it.
pub(crate) fn image(job: &Job, group: &TaskGroup, task: &Task) -> Option<TaskImage> {
    let image = task.config.as_ref().filter(|_| task.is_container())?.get("image")?.as_str()?;
    let (group, task) = (group.name.clone(), task.name.clone());
    Some(TaskImage {
        job: owner(job),
        group,
        task,
        image: image.to_owned(),
        ..TaskImage::default()
    })
}

/// Returns the source and the target of each mount, and whether it is writable.
fn mounts<'a>(
    job: &Job,
    group: &TaskGroup,
    task: &'a Task,
    index: u64,
) -> Vec<(Source, &'a str, bool)> {
    let unsupported = |name, reason: &str| Source::Unsupported { name, reason: reason.to_owned() };
    let mut mounts = Vec::new();
    for mount in &task.volume_mounts {
        let Some(request) = group.volumes.get(&mount.volume) else { continue };
        let name = host_volume::source_name(request, index);
        let source = if host_volume::is_host(request) {
            Source::Block(name)
        } else {
            unsupported(name, "CSI volumes are not backed up")
        };
        mounts.push((source, mount.destination.as_str(), !mount.read_only && !request.read_only));
    }
    if group.ephemeral_disk.sticky || group.ephemeral_disk.migrate {
        mounts.push((unsupported(disk_name(job, group), EPHEMERAL), "", true));
    }
    let written = named_volume::of_task(task);
    if !written.is_empty() {
        let alone = TaskGroup { tasks: vec![task.clone()], ..group.clone() };
        for used in named_volume::of_instance(job, &alone, index) {
            let target = written.iter().find(|it| it.name == used.name).map_or("", |it| it.target);
            mounts.push((Source::Named(used.name), target, !used.read_only));
        }
    }
    let config = task.config.as_ref().filter(|_| task.has_bind_mounts());
    for bind in config.map(bind_mounts).unwrap_or_default() {
        let target = config.and_then(|it| bind_target(it, bind.source)).unwrap_or_default();
        if bind.source.contains("${") || written.iter().any(|it| it.name == bind.source) {
            continue;
        }
        if bind.source.starts_with('/') {
            mounts.push((Source::Path(bind.source.into()), target, !bind.read_only));
        } else if !bind.read_only && !is_scratch(job, task, bind.source) {
            let name = format!("{target} of {}.{}", owner(job).id, task.name);
            mounts.push((unsupported(name, ANONYMOUS), target, true));
        }
    }
    mounts
}

/// Returns whether a path in the task's directory is meant to end with the allocation.
fn is_scratch(job: &Job, task: &Task, source: &str) -> bool {
    let source = Path::new(source.trim_start_matches("./"));
    let templates = task.templates.iter().map(|it| &it.dest_path);
    let filled = templates.chain(task.artifacts.iter().map(|it| &it.relative_dest));
    let mut filled =
        filled.filter(|it| !it.is_empty()).map(|it| Path::new(it.trim_start_matches("./")));
    matches!(job.kind, JobType::Batch | JobType::Sysbatch)
        || source.file_name().is_none()
        || ["..", "alloc", "local", "secrets", "tmp"].iter().any(|dir| source.starts_with(dir))
        || filled.any(|path| path.starts_with(source) || source.starts_with(path))
}

fn bind_target<'a>(
    config: &'a serde_json::Map<String, serde_json::Value>,
    source: &str,
) -> Option<&'a str> {
    let items = |key| stead_model::bind_mount::items(config, key).iter();
    let in_entry = items("volumes").find_map(|entry| {
        entry.as_str()?.strip_prefix(source)?.strip_prefix(':')?.split(':').next()
    });
    in_entry.or_else(|| {
        let block =
            items("mount").chain(items("mounts")).find(|block| block["source"] == source)?;
        block["target"].as_str()
    })
}

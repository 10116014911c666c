//! The inventory's mounts in the form in which a node gets them, with the options of their tasks.
//!
//! Pure: no I/O, clock or randomness.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use stead_inventory::{Kind, Mount};
use stead_model::volume_claim::VolumeClaims;
use stead_model::{Job, Task, TaskGroup, project};

use crate::details::TaskImage;
use crate::manifest::{ANONYMOUS, JobRef, UNCONFINED};
use crate::options::{Purpose, TaskOptions};

/// [`Use::task`] of a project's files, and the name by which a job excludes them.
pub(crate) const PROJECT_FILES: &str = "project-files";

/// The reason with which a node of version 0.3.0 skips a sticky disk. Later ones save it.
pub(crate) const EPHEMERAL: &str = "ephemeral disks are not backed up";
/// The reason for a host path that no running task shows.
pub(crate) const VARIABLE: &str = "its path has a variable that only a running task expands; hint: \
    use a fixed path, or exclude the mount";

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

fn source(mount: Mount<'_>) -> Source {
    let reason = match mount.kind {
        Kind::Block => return Source::Block(mount.name),
        Kind::Named(_) | Kind::Image => return Source::Named(mount.name),
        Kind::Path | Kind::System => return Source::Path(mount.name.into()),
        Kind::Csi => "CSI volumes are not backed up",
        Kind::Variable => VARIABLE,
        Kind::StickyDisk => EPHEMERAL,
        Kind::Anonymous => ANONYMOUS,
        Kind::Unknown => UNCONFINED,
    };
    Source::Unsupported { name: mount.name, reason: reason.to_owned() }
}

fn to_use(job: &Job, mount: Mount<'_>, options: TaskOptions, task: String) -> Use {
    let (target, writes) = (mount.target.into(), mount.writes);
    Use { job: owner(job), source: source(mount), target, writes, options, task }
}

/// Returns the mounts that the instance of `group` with this index has in its definition. Host paths
/// with variables of the node are left out.
pub fn declared(job: &Job, group: &TaskGroup, index: u64) -> Vec<Use> {
    let mut mounts = stead_inventory::of_instance(job, group, index);
    mounts.retain(|it| !matches!(it.kind, Kind::Image | Kind::Variable | Kind::Unknown));
    let convert = |mount: Mount<'_>| {
        let task = mount.task;
        to_use(job, mount, TaskOptions::of(job, group, task), task.name.clone())
    };
    mounts.into_iter().map(convert).collect()
}

/// Returns the inventory of an instance, with the options for `purpose`, and [`task_key`]s.
pub(crate) fn of_instance(job: &Job, group: &TaskGroup, index: u64, purpose: Purpose) -> Vec<Use> {
    let mut mounts = stead_inventory::of_instance(job, group, index);
    mounts.retain(|it| match it.kind {
        Kind::Variable => it.writes,
        // The plan of a change names these without the node.
        Kind::Unknown => purpose == Purpose::Backup,
        _ => true,
    });
    let convert = |mount: Mount<'_>| {
        let task = mount.task;
        to_use(job, mount, purpose.options(job, group, task), task_key(&group.name, &task.name))
    };
    mounts.into_iter().map(convert).collect()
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

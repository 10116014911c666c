//! The changes that updates make to a job's specification.
//!
//! An updated task has an `image` with a digest, and [`FROM_META`] with the image of its job file.
//! A group that is stopped for a snapshot has count 0, and [`PAUSED_META`] with its real count.
//! Each version therefore has all that is needed to run it again.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};
use stead_model::{Job, JobType, Task, TaskGroup, host_image, project};
use stead_view::short_image;

use crate::version;

/// Task key: the image in the job file, which an update or a restore has replaced.
pub const FROM_META: &str = stead_backup::pins::FROM_META;
/// Job key of one submission, which is not stored: the tasks that leave the images that a restore
/// has set, separated by commas.
pub const PULLED_META: &str = "stead_pulled_images";
/// Group key: the count to restore.
pub const PAUSED_META: &str = "stead_auto_update_paused";
/// Maximum number of tasks per job whose images are checked.
pub const MAX_TASKS: usize = 32;

const MAX_IMAGE_BYTES: usize = 512;

/// The parts of an image reference, as written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ImageName<'a> {
    pub repository: &'a str,
    pub tag: &'a str,
    /// Empty if there is none.
    pub digest: &'a str,
}

impl<'a> ImageName<'a> {
    /// Returns `None` for a reference without a tag to follow: a file, an image ID, a digest
    /// alone, or one that a node interpolates.
    pub fn parse(text: &'a str) -> Option<Self> {
        let is_local = ["oci:", "oci-archive:", "docker-archive:", "sha256:", "localhost/"];
        let is_local = is_local.iter().any(|prefix| text.starts_with(prefix));
        if is_local || text.is_empty() || text.len() > MAX_IMAGE_BYTES || text.contains("${") {
            return None;
        }
        let (name, digest) = text.split_once('@').unwrap_or((text, ""));
        match name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')) {
            Some((repository, tag)) => Some(Self { repository, tag, digest }),
            None => digest.is_empty().then_some(Self { repository: name, tag: "latest", digest }),
        }
    }

    /// Returns the reference with `tag`, and with `digest` unless that is empty.
    pub fn with(&self, tag: &str, digest: &str) -> String {
        let separator = if digest.is_empty() { "" } else { "@" };
        format!("{}:{tag}{separator}{digest}", self.repository)
    }
}

/// An image with a digest that stands for the image in a job file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Pin {
    pub group: String,
    pub task: String,
    /// The image in the job file.
    pub written: String,
    pub image: String,
}

/// Returns all tasks of a job.
pub fn tasks(job: &Job) -> impl Iterator<Item = (&TaskGroup, &Task)> {
    job.task_groups.iter().flat_map(|group| group.tasks.iter().map(move |task| (group, task)))
}

/// Returns the `image` of a container task, unless it is loaded from an archive.
pub fn image_of(task: &Task) -> Option<&str> {
    let is_pulled = task.is_container() && !host_image::is_in_task_dir(task);
    task.config.as_ref().filter(|_| is_pulled)?.get("image")?.as_str()
}

/// Returns whether the images of a job can be updated. A launch or dispatch follows its parent.
pub fn is_updatable(job: &Job) -> bool {
    let is_long_running = matches!(job.kind, JobType::Service | JobType::System);
    !job.stop && job.parent_id.is_empty() && (is_long_running || job.is_parent())
}

/// Returns whether both references name the same repository, as they do across an update.
pub fn is_same_repository(one: &str, other: &str) -> bool {
    let names = ImageName::parse(one).zip(ImageName::parse(other));
    names.is_some_and(|(one, other)| one.repository == other.repository)
}

/// Returns the pins that updates have written into a job. A submitted job can set [`FROM_META`]
/// too, so a pin to another repository is ignored.
pub fn pins(job: &Job) -> Vec<Pin> {
    let pin = |(group, task): (&TaskGroup, &Task)| {
        Some(Pin {
            written: task.meta.get(FROM_META).filter(|it| !it.is_empty())?.clone(),
            image: image_of(task).filter(|image| image.contains('@'))?.to_owned(),
            group: group.name.clone(),
            task: task.name.clone(),
        })
    };
    let is_valid = |pin: &Pin| is_same_repository(&pin.written, &pin.image);
    tasks(job).filter_map(pin).filter(is_valid).take(MAX_TASKS).collect()
}

fn task_mut<'a>(job: &'a mut Job, group: &str, task: &str) -> Option<&'a mut Task> {
    let group = job.task_groups.iter_mut().find(|it| it.name == group)?;
    group.tasks.iter_mut().find(|it| it.name == task)
}

/// Replaces the image of a task, and records that of the job file.
pub fn set_image(job: &mut Job, group: &str, task: &str, image: &str) {
    let Some(task) = task_mut(job, group, task) else { return };
    let Some(old) = image_of(task).map(str::to_owned) else { return };
    if !old.contains('@') || task.meta.get(FROM_META).is_none_or(String::is_empty) {
        task.meta.insert(FROM_META.to_owned(), old);
    }
    task.config.get_or_insert_default().insert("image".to_owned(), image.into());
}

/// Gives each task that has the `written` image of a pin that pin's image, unless the task sets
/// [`FROM_META`] itself. Returns a warning for each such task, and for each downgrade.
pub fn apply_pins(job: &mut Job, pins: &[Pin]) -> Vec<String> {
    let mut warnings = Vec::new();
    for Pin { group, task: name, written, image } in pins {
        let task = job.group(group).and_then(|group| group.task(name));
        let task = task.filter(|task| !task.meta.contains_key(FROM_META));
        let Some(submitted) = task.and_then(image_of).map(str::to_owned) else { continue };
        let shown = short_image(image);
        let names = ImageName::parse(image).zip(ImageName::parse(&submitted));
        if submitted == *written {
            set_image(job, group, name, image);
            warnings.push(format!(
                "task {name:?} keeps the image {shown}, which a move, an update or a restore set \
                 in place of {written}; hint: to run another image, change `image`, or use `stead \
                 job upgrade` or `stead job revert`"
            ));
        } else if project::is_project(job) && image.split('@').next() == Some(submitted.as_str()) {
            // The Compose file has caught up with an update, whose digest was verified.
            set_image(job, group, name, image);
        } else if names.is_some_and(|(old, new)| version::is_newer(old.tag, new.tag)) {
            warnings.push(format!(
                "task {name:?} is downgraded from {shown}, which an update set, to {submitted}; \
                 its data is not rolled back"
            ));
        }
    }
    warnings
}

/// Stops all groups.
pub fn pause(job: &mut Job) {
    pause_groups(job, |_| true);
}

/// Stops the groups whose name is selected.
pub(crate) fn pause_groups(job: &mut Job, is_selected: impl Fn(&str) -> bool) {
    for group in job.task_groups.iter_mut().filter(|it| it.count > 0 && is_selected(&it.name)) {
        group.meta.insert(PAUSED_META.to_owned(), std::mem::take(&mut group.count).to_string());
    }
}

/// Returns whether [`pause`] has stopped a group.
pub fn is_paused(job: &Job) -> bool {
    job.task_groups.iter().any(|group| group.meta.contains_key(PAUSED_META))
}

/// Undoes [`pause`]. A group that was scaled meanwhile keeps its count. `max_count` limits the
/// restored counts, because a submitted job can set [`PAUSED_META`] too.
pub fn resume(job: &mut Job, max_count: i64) {
    for group in &mut job.task_groups {
        let count = group.meta.remove(PAUSED_META).and_then(|count| count.parse::<i64>().ok());
        if let Some(count) = count.filter(|_| group.count == 0) {
            group.count = count.min(max_count).max(0);
        }
    }
}

/// Returns the highest count of a group, including those that [`pause`] has replaced.
pub fn max_count(job: &Job) -> i64 {
    let count = |group: &TaskGroup| {
        group.meta.get(PAUSED_META).and_then(|count| count.parse().ok()).unwrap_or(group.count)
    };
    job.task_groups.iter().map(count).max().unwrap_or(0)
}

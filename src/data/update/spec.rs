//! The changes that updates make to a job's specification.
//!
//! An updated task has an `image` with a digest, and [`FROM_META`] with the image of its job file.
//! In the versions that 0.4.0 and earlier have stored, a group that was stopped for a snapshot has
//! count 0, and [`PAUSED_META`] with its real count.
//!
//! Pure: no I/O, clock or randomness.

pub use stead_model::image_pin::{
    ImageName, MAX_TASKS, Pin, image_of, is_same_repository, pins, tasks,
};
pub use stead_model::job_meta::{FROM_META, PAUSED_META, PULLED_META};
use stead_model::{Job, JobType, Task, TaskGroup, job_meta, project};
use stead_view::short_image;

use crate::version;

/// Returns whether the images of a job can be updated. A launch or dispatch follows its parent.
pub fn is_updatable(job: &Job) -> bool {
    let is_long_running = matches!(job.kind, JobType::Service | JobType::System);
    !job.stop && job.parent_id.is_empty() && (is_long_running || job.is_parent())
}

fn task_mut<'a>(job: &'a mut Job, group: &str, task: &str) -> Option<&'a mut Task> {
    let group = job.task_groups.iter_mut().find(|it| it.name == group)?;
    group.tasks.iter_mut().find(|it| it.name == task)
}

/// Replaces the image of a task, and records that of the job file.
pub fn set_image(job: &mut Job, group: &str, task: &str, image: &str) {
    let Some(task) = task_mut(job, group, task) else { return };
    let Some(old) = image_of(task).map(str::to_owned) else { return };
    if job_meta::written_image(task)
        .text
        .is_none_or(|it| !is_same_repository(it, &old) && (it.is_empty() || !old.contains('@')))
    {
        task.meta.insert(FROM_META.to_owned(), old);
    }
    task.config.get_or_insert_default().insert("image".to_owned(), image.into());
}

/// Gives each task that has the `written` image of a pin that pin's image, unless the task sets
/// [`FROM_META`] itself. Returns a warning for each such task of a job file, and for each
/// downgrade.
pub fn apply_pins(job: &mut Job, pins: &[Pin]) -> Vec<String> {
    let mut warnings = Vec::new();
    for Pin { group, task: name, written, image } in pins {
        let task = job.group(group).and_then(|group| group.task(name));
        let task = task.filter(|task| !job_meta::written_image(task).is_set());
        let Some(submitted) = task.and_then(image_of).map(str::to_owned) else { continue };
        let shown = short_image(image);
        let names = ImageName::parse(image).zip(ImageName::parse(&submitted));
        if submitted == *written {
            set_image(job, group, name, image);
            if project::is_project(job) {
                continue;
            }
            warnings.push(format!(
                "task {name:?} keeps the image {shown}, which a move, an update, an undo or a \
                 restore set in place of {written}; hint: to run another image, change `image`, or \
                 use `stead job upgrade`"
            ));
        } else if project::is_project(job)
            && image.split_once('@').is_some_and(|it| it.0 == submitted)
        {
            // The Compose file has caught up with an update, whose digest was verified.
            set_image(job, group, name, image);
        } else if names.is_some_and(|(old, new)| version::is_newer(old.tag, new.tag)) {
            warnings.push(format!(
                "task {name:?} is downgraded from {shown}, which an update set, to {submitted}; \
                 its data is not rolled back; hint: keep the newer image, or undo the update"
            ));
        }
    }
    warnings
}

/// Stops all groups as 0.4.0 did. An operation now holds them in its lease.
pub fn pause(job: &mut Job) {
    for group in job.task_groups.iter_mut().filter(|it| it.count > 0) {
        group.meta.insert(PAUSED_META.to_owned(), std::mem::take(&mut group.count).to_string());
    }
}

/// Returns whether [`pause`] has stopped a group.
pub fn is_paused(job: &Job) -> bool {
    job.task_groups.iter().any(|group| job_meta::paused_count(group).is_set())
}

/// Undoes [`pause`], with counts of at most `max_count`.
pub fn resume(job: &mut Job, max_count: i64) {
    stead_change::resume(job, max_count);
}

/// Returns the highest count of a group, including those that [`pause`] has replaced.
pub fn max_count(job: &Job) -> i64 {
    let count = |group: &TaskGroup| {
        group.meta.get(PAUSED_META).and_then(|count| count.parse().ok()).unwrap_or(group.count)
    };
    job.task_groups.iter().map(count).max().unwrap_or(0)
}

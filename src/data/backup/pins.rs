//! Gives a restored job the images that wrote its data, in the form in which an update sets them.
//!
//! Pure: no I/O, clock or randomness.

use serde_json::Value;
use stead_image::Reference;
pub use stead_model::job_meta::FROM_META;
use stead_model::{Job, host_image};

use crate::details::{Details, TaskImage};
use crate::local::uses::owner;
use crate::manifest::{Kind, Manifest};

/// Hint with the commands that update an image that a restore has pinned.
pub const UPGRADE_HINT: &str = "`stead job upgrade` or `stead compose up -pull always` updates it";

/// Returns whether a registry can provide `image` by its digest. Older backups and nodes also
/// report a digest for an image from a local file.
pub fn has_registry_digest(image: &TaskImage) -> bool {
    !image.digest.is_empty() && matches!(image.reference.parse(), Ok(Reference::Registry(_)))
}

fn can_pin(image: &TaskImage) -> bool {
    has_registry_digest(image) && !image.reference.contains('@')
}

/// Returns the registry images of the jobs that have written data of the backup.
pub fn of_writers(backup: &Manifest, details: &Details) -> Vec<TaskImage> {
    let has_written = |image: &&TaskImage| {
        let mut data =
            backup.items.iter().filter(|it| matches!(it.kind, Kind::Volume | Kind::Dump));
        data.any(|it| {
            !it.snapshot.is_empty()
                && it.jobs.contains(&image.job)
                && !it.readers.contains(&image.job)
        })
    };
    details.images.iter().filter(|it| can_pin(it)).filter(has_written).cloned().collect()
}

/// Adds the digests of `images` to the tasks of a job. Returns whether a task has changed.
pub fn apply(job: &mut Job, images: &[TaskImage]) -> bool {
    let (owner, mut has_changed) = (owner(job), false);
    for group in &mut job.task_groups {
        for task in group.tasks.iter_mut().filter(|task| !host_image::is_in_task_dir(task)) {
            let written = task.config.as_mut().and_then(|config| config.get_mut("image"));
            let Some(Value::String(written)) = written else { continue };
            let mut ran = images.iter().filter(|it| {
                (&it.job, &it.group, &it.task, &it.image)
                    == (&owner, &group.name, &task.name, &*written)
            });
            // A name with a variable can stand for another image on each node.
            let first = ran.next().filter(|first| ran.all(|it| it.reference == first.reference));
            let Some(TaskImage { reference, digest, .. }) = first.filter(|it| can_pin(it)) else {
                continue;
            };
            let name = if written.contains("${") { reference } else { &*written };
            let has_tag = name.rsplit('/').next().is_some_and(|last| last.contains(':'));
            let pinned = format!("{name}{}@{digest}", if has_tag { "" } else { ":latest" });
            task.meta.insert(FROM_META.to_owned(), std::mem::replace(written, pinned));
            has_changed = true;
        }
    }
    has_changed
}

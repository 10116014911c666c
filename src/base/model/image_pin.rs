//! The images with a digest that updates, restores and moves write into a job.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

use crate::update_policy::{is_automatic, version};
use crate::{Job, Task, TaskGroup, host_image, job_meta, project};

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

/// An image with a digest or a newer tag that stands for the image in a job file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Pin {
    pub group: String,
    pub task: String,
    /// The image in the job file.
    pub written: String,
    pub image: String,
}

impl Pin {
    /// Returns the image that applies once the digest has given way. An update's newer tag stays.
    #[doc(hidden)]
    pub fn released(&self) -> &str {
        let tagged = self.image.split('@').next().unwrap_or_default();
        let names = ImageName::parse(&self.written).zip(ImageName::parse(tagged));
        if names.is_some_and(|(old, new)| version::is_newer(new.tag, old.tag)) {
            tagged
        } else {
            &self.written
        }
    }
}

/// Whether each start of the task checks the registry for a newer image of its tag.
#[doc(hidden)]
pub fn pulls_at_start(job: &Job, group: &TaskGroup, task: &Task) -> bool {
    let name = image_of(task).and_then(ImageName::parse).filter(|it| it.digest.is_empty());
    let force = task.config.as_ref().and_then(|it| it.get("force_pull"));
    let keeps_image =
        task.driver == "podman" || project::is_project(job) || is_automatic(job, group, task);
    name.is_some_and(|it| {
        force.is_some_and(|it| it == true || it == "true") || (it.tag == "latest" && !keeps_image)
    })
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

/// Returns whether both references name the same repository, as they do across an update.
pub fn is_same_repository(one: &str, other: &str) -> bool {
    let names = ImageName::parse(one).zip(ImageName::parse(other));
    names.is_some_and(|(one, other)| one.repository == other.repository)
}

/// Returns the pins that updates have written into a job. A submitted job can set
/// [`job_meta::FROM_META`] too, so a pin to another repository is ignored.
pub fn pins(job: &Job) -> Vec<Pin> {
    let pin = |(group, task): (&TaskGroup, &Task)| {
        Some(Pin {
            written: job_meta::written_image(task).text.filter(|it| !it.is_empty())?.to_owned(),
            image: image_of(task)?.to_owned(),
            group: group.name.clone(),
            task: task.name.clone(),
        })
    };
    let is_valid = |pin: &Pin| {
        let names = ImageName::parse(&pin.written).zip(ImageName::parse(&pin.image));
        names.is_some_and(|(old, new)| {
            old.repository == new.repository
                && (!new.digest.is_empty() || version::is_newer(new.tag, old.tag))
        })
    };
    tasks(job).filter_map(pin).filter(is_valid).take(MAX_TASKS).collect()
}

//! The data that a change or a restore has left in the trash, with the code that wrote it.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use stead_model::container::Container;
use stead_model::{Job, Task, image_pin, job_meta};

use crate::store::Omission;

/// The image of one task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Image {
    pub group: String,
    pub task: String,
    /// The image in the file.
    pub written: String,
    /// The image in the job, which an update or a restore may have replaced.
    pub reference: String,
    /// The image that the reference selected, as `sha256:…`. Empty if it is unknown.
    pub id: String,
}

impl Image {
    /// Returns the images of a job, without their IDs.
    pub fn all(job: &Job) -> Vec<Self> {
        image_pin::tasks(job).filter_map(|(group, task)| Self::of(&group.name, task)).collect()
    }

    /// Like [`Self::all`], with the IDs that the job's `containers` report.
    pub fn running(job: &Job, containers: &[Container]) -> Vec<Self> {
        let mut all = Self::all(job);
        for image in &mut all {
            let own = containers.iter().filter(|it| {
                (&it.group, &it.service, &it.image) == (&image.group, &image.task, &image.reference)
            });
            image.id = own
                .filter(|it| !it.image_id.is_empty())
                .max_by_key(|it| it.started_at)
                .map(|it| it.image_id.clone())
                .unwrap_or_default();
        }
        all
    }

    fn of(group: &str, task: &Task) -> Option<Self> {
        let reference = image_pin::image_of(task)?;
        let written = job_meta::written_image(task).text.filter(|it| !it.is_empty());
        Some(Self {
            group: group.to_owned(),
            task: task.name.clone(),
            written: written.unwrap_or(reference).to_owned(),
            reference: reference.to_owned(),
            id: String::new(),
        })
    }

    /// Returns the image of the same task in `all`.
    pub fn find_in<'a>(&self, all: &'a [Self]) -> Option<&'a Self> {
        all.iter().find(|it| it.group == self.group && it.task == self.task)
    }

    /// Whether both have the same contents, as far as that is known.
    pub fn is_same(&self, other: &Self) -> bool {
        if self.id.is_empty() || other.id.is_empty() {
            return self.reference == other.reference;
        }
        self.id == other.id
    }

    /// Gives the task this reference, if the job has the task.
    pub fn set_in(&self, job: &mut Job) {
        let groups = job.task_groups.iter_mut().filter(|it| it.name == self.group);
        for task in groups.flat_map(|it| &mut it.tasks).filter(|it| it.name == self.task) {
            let Some(old) = Self::of("", task).filter(|it| it.reference != self.reference) else {
                continue;
            };
            if old.written == self.reference {
                task.meta.remove(job_meta::FROM_META);
            } else {
                task.meta.insert(job_meta::FROM_META.to_owned(), old.written);
            }
            let config = task.config.get_or_insert_default();
            config.insert("image".to_owned(), self.reference.as_str().into());
        }
    }
}

/// The data of an app at the time at which one of its versions was replaced.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::struct_excessive_bools, reason = "independent properties")]
pub struct Point {
    /// The `operation` of its entries in the trash.
    pub operation: String,
    /// Unix nanoseconds.
    pub time: i64,
    /// The version of the project, or of a job that is no project.
    pub version: u64,
    /// The create index of a job that is no project, whose versions start again after a purge.
    pub create_index: u64,
    pub images: Vec<Image>,
    /// The names of its entries in the trash, by node ID.
    pub volumes: BTreeMap<String, Vec<String>>,
    /// The names of the data that it lacks, because other apps use it.
    pub shared: BTreeSet<String>,
    /// The app's other data that it lacks, by name.
    pub left_out: BTreeMap<String, Omission>,
    /// The new code that `compose run` has started on this data. It is set until a change installs
    /// new code.
    pub ahead: Option<Image>,
    /// Whether it has only the data that a restore, or the undo of one, has replaced.
    pub is_restore: bool,
    /// Whether it is still beside the volumes. `volumes` then has their host paths.
    pub is_staged: bool,
    /// Whether a rollback has replaced it. It belongs to a version that does not work.
    pub has_failed: bool,
}

//! Finds a task in another version of its job, also after a rename.
//!
//! Pure: no I/O, clock or randomness.

use serde_json::Value;
use stead_model::bind_mount::items;
use stead_model::image_pin::{self, ImageName};
use stead_model::{Job, Task, TaskGroup};

/// A task with its surroundings.
#[derive(Clone, Copy)]
pub(crate) struct Service<'a> {
    pub job: &'a Job,
    pub group: &'a TaskGroup,
    pub task: &'a Task,
}

impl<'a> Service<'a> {
    pub(crate) fn all(job: &'a Job) -> impl Iterator<Item = Self> {
        image_pin::tasks(job).map(move |(group, task)| Self { job, group, task })
    }

    /// Like [`Self::all`], also with the tasks that have no image.
    pub(crate) fn all_tasks(job: &'a Job) -> impl Iterator<Item = Self> {
        let groups = job.task_groups.iter();
        groups.flat_map(move |group| group.tasks.iter().map(move |task| Self { job, group, task }))
    }

    pub(crate) fn option(self, key: &str) -> &'a [Value] {
        self.task.config.as_ref().map(|it| items(it, key)).unwrap_or_default()
    }

    pub(crate) fn image(self) -> &'a str {
        image_pin::image_of(self.task).unwrap_or_default()
    }

    fn namesake(self, job: &'a Job) -> Option<Self> {
        let group = job.group(&self.group.name)?;
        Some(Self { job, group, task: group.task(&self.task.name)? })
    }

    /// Returns the same task in `other`, or else the most similar one that its own job lacks.
    pub(crate) fn find_in(self, other: &'a Job) -> Option<Self> {
        let likeness = |it: &Self| {
            let shares = |key| !self.option(key).is_empty() && self.option(key) == it.option(key);
            [
                it.task.name == self.task.name,
                repository(it.image()).is_some_and(|name| Some(name) == repository(self.image())),
                shares("volumes") || shares("mount"),
                shares("args"),
            ]
        };
        let renamed = Self::all(other)
            .filter(|it| it.namesake(self.job).is_none() && likeness(it).contains(&true));
        self.namesake(other).or_else(|| renamed.max_by_key(likeness))
    }
}

pub(crate) fn repository(image: &str) -> Option<&str> {
    let name = ImageName::parse(image)?.repository;
    Some(name.trim_start_matches("docker.io/").trim_start_matches("library/"))
}

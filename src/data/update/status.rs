//! Decides from a registry check whether and when the image of a task is replaced.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use stead_model::{Job, Timestamp};
use stead_view::{ImageChange, ImageStatus};

use crate::policy::{Mode, Policy};
use crate::record::Record;
use crate::spec::{self, ImageName};

/// A task whose image has a tag in a registry.
#[derive(Debug, Clone)]
pub struct Subject<'a> {
    pub group: &'a str,
    pub task: &'a str,
    /// The task's `image`.
    pub image: &'a str,
    pub name: ImageName<'a>,
    /// The default if the settings are invalid, which admission prevents.
    pub policy: Policy,
}

impl<'a> Subject<'a> {
    /// Returns the tasks of a job whose images can be checked.
    pub fn all(job: &'a Job) -> Vec<Self> {
        let subjects = spec::tasks(job).filter_map(|(group, task)| {
            let image = spec::image_of(task)?;
            let name = ImageName::parse(image)?;
            let policy = Policy::of(job, group, task).unwrap_or_default();
            Some(Self { group: &group.name, task: &task.name, image, name, policy })
        });
        subjects.take(spec::MAX_TASKS).collect()
    }

    /// Returns the key in [`Checks`]. It changes with all that a check depends on.
    pub fn key(&self) -> [String; 4] {
        let follow = self.policy.follow.to_string();
        [self.group, self.task, self.image, follow.as_str()].map(str::to_owned)
    }
}

/// The latest checks of a job's images, by [`Subject::key`].
pub type Checks = BTreeMap<[String; 4], Check>;

/// The result of one registry check.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Check {
    pub at: Timestamp,
    /// Digest of the image that the task runs. Empty if it is unknown.
    pub running: String,
    /// The highest tag that the task follows.
    pub tag: String,
    /// The digest of `tag`, as of the last check that succeeded.
    pub digest: String,
    /// Time at which `digest` was first seen.
    pub first_seen: Timestamp,
    /// The highest tag of the same form, if it is above `tag`.
    pub newest_tag: String,
    pub error: String,
}

/// Returns the status of a task's image at `now`.
pub fn of(
    job: &Job,
    subject: &Subject<'_>,
    check: Option<&Check>,
    record: &Record,
    now: Timestamp,
) -> ImageStatus {
    let Subject { name, policy, .. } = subject;
    let mut status = ImageStatus {
        namespace: job.namespace.clone(),
        job_id: job.id.clone(),
        group: subject.group.to_owned(),
        task: subject.task.to_owned(),
        mode: policy.mode.as_str().to_owned(),
        follows: policy.follow.to_string(),
        image: name.with(name.tag, ""),
        digest: name.digest.to_owned(),
        status: ImageStatus::UNCHECKED.to_owned(),
        ..ImageStatus::default()
    };
    let Some(check) = check else { return status };
    status.checked_at = check.at;
    status.digest.clone_from(&check.running);
    status.newest_tag.clone_from(&check.newest_tag);
    let (word, explanation) = if !check.error.is_empty() {
        (ImageStatus::ERROR, check.error.as_str())
    } else if check.digest == check.running {
        (ImageStatus::CURRENT, "")
    } else {
        status.available = name.with(&check.tag, "");
        status.available_digest.clone_from(&check.digest);
        status.first_seen = check.first_seen;
        if record.tried.contains(&check.digest) {
            let text = "this image was rolled back or replaced; hint: `stead job upgrade` deploys \
                        it again";
            (ImageStatus::REJECTED, text)
        } else if policy.mode == Mode::Auto {
            let reason;
            (status.apply_after, reason) = schedule(policy, check, record, now);
            (ImageStatus::SCHEDULED, reason)
        } else {
            (ImageStatus::AVAILABLE, "")
        }
    };
    (status.status, status.explanation) = (word.to_owned(), explanation.to_owned());
    status
}

/// Returns the earliest time from `now` at which an update may start, and the reason.
fn schedule(
    policy: &Policy,
    check: &Check,
    record: &Record,
    now: Timestamp,
) -> (Timestamp, &'static str) {
    let mature = check.first_seen.plus(policy.min_age);
    let earliest = now.max(mature).max(record.retry_at);
    let start = policy.window.as_ref().map_or(earliest, |window| window.next_open(earliest));
    let reason = if mature > now {
        "waiting for the minimum age"
    } else if record.retry_at > now {
        "waiting to retry, because the last update could not start"
    } else if start > now {
        "waiting for the maintenance window"
    } else {
        "waiting until the job is healthy and no other update runs"
    };
    (start, reason)
}

/// Returns the change that applies an available update.
pub fn change(status: &ImageStatus) -> ImageChange {
    let pinned = |image: &str, digest: &str| {
        if digest.is_empty() { image.to_owned() } else { format!("{image}@{digest}") }
    };
    ImageChange {
        group: status.group.clone(),
        task: status.task.clone(),
        from: pinned(&status.image, &status.digest),
        to: pinned(&status.available, &status.available_digest),
    }
}

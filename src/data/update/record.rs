//! The stored state of updates: the journal of the one in progress, and a record per job.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
pub use stead_model::reason::SHARED_OMITTED;
use stead_model::{Index, Job, JobKey, Nanos, NodeId, Timestamp};
pub use stead_operation::phases::UpdatePhase as Phase;
use stead_view::{ImageChange, UpdateRun};

use crate::spec::{self, MAX_TASKS, Pin};

/// Number of finished updates that a record keeps.
const MAX_HISTORY: usize = 5;
/// Number of deployed digests that a record keeps.
const MAX_TRIED: usize = 96;
/// Number of original images that a record keeps.
const MAX_ORIGINALS: usize = 32;
/// Number of shared volumes that an explanation names.
const MAX_NAMED: usize = 4;

/// The journal of one update.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Journal {
    /// The update as the API reports it. In [`Phase::Finish`], it has the result.
    pub run: UpdateRun,
    pub phase: Phase,
    /// Start of the phase.
    pub since: Timestamp,
    /// The job's create index.
    pub create_index: Index,
    /// The job's version when the update was requested.
    pub version: u64,
    /// Time for which the healthy job is observed.
    pub observe: Nanos,
    /// The nodes that hold the images.
    pub nodes: Vec<NodeId>,
    /// The volumes in the snapshot, by node. Empty if the job is not stopped for one.
    pub volumes: BTreeMap<NodeId, Vec<String>>,
    /// The names of the volumes that the snapshot omits, because other jobs use them.
    pub shared: BTreeSet<String>,
    /// Whether the snapshot stays beside the volumes at the end, instead of going to the trash.
    pub keeps_snapshot: bool,
    /// The reason for the rollback.
    pub failure: String,
}

impl Journal {
    /// Returns the key of the job.
    pub fn key(&self) -> JobKey {
        JobKey::new(&self.run.namespace, self.run.job_id.as_str())
    }

    /// Returns whether `job` is the version for which the update was requested.
    pub fn is_unchanged(&self, job: &Job) -> bool {
        (job.create_index, job.version) == (self.create_index, self.version)
    }

    /// Returns whether the current phase has registered `job`.
    pub fn has_registered(&self, job: &Job) -> bool {
        (job.create_index, job.version, job.submit_time)
            == (self.create_index, self.version + 1, self.since)
    }

    /// Returns whether the previous images and data belong to `job`: it was not purged since the
    /// update, and no updated task has changed to another repository.
    pub fn can_roll_back(&self, job: &Job) -> bool {
        let fits = |change: &ImageChange| {
            let task = job.group(&change.group).and_then(|group| group.task(&change.task));
            let image = task.and_then(spec::image_of);
            image.is_some_and(|image| spec::is_same_repository(image, &change.from))
        };
        job.create_index == self.create_index && self.run.changes.iter().all(fits)
    }

    /// Describes the parts that a rollback restored and omitted.
    pub fn describe_rollback(&self) -> String {
        let restored = match (self.volumes.is_empty(), self.shared.is_empty()) {
            (true, _) => "images",
            (false, true) => "images and data",
            (false, false) => "images and the job's own volumes",
        };
        let text = format!("the previous {restored} were restored");
        if self.shared.is_empty() {
            return text;
        }
        let mut names: Vec<String> = self.shared.iter().take(MAX_NAMED).cloned().collect();
        if self.shared.len() > MAX_NAMED {
            names.push(format!("and {} more", self.shared.len() - MAX_NAMED));
        }
        format!("{text}, {SHARED_OMITTED} ({})", names.join(", "))
    }

    /// Ends the update with a result.
    pub fn conclude(&mut self, status: &str, explanation: impl Into<String>) -> Phase {
        status.clone_into(&mut self.run.status);
        self.run.explanation = explanation.into();
        Phase::Finish
    }
}

/// The persistent facts about the updates of one job. It outlives the job, as its volumes do.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    pub namespace: String,
    pub job_id: String,
    /// The times at which the available digests were first seen.
    pub first_seen: BTreeMap<String, Timestamp>,
    /// The digests that were deployed or replaced, oldest first. None is deployed again
    /// automatically: unless the job still runs it, it has failed or was reverted.
    pub tried: Vec<String>,
    /// The available digests that an alert has reported.
    pub notified: Vec<String>,
    /// The images that ran before the first update, for a revert to a version without digests.
    pub originals: Vec<(Timestamp, Pin)>,
    /// The pins of the latest version, for a job that is purged and submitted again. A project has
    /// them in its own record, unless 0.3.0 has purged it.
    pub pins: Vec<Pin>,
    /// Time at which the job was found to be purged, or zero.
    pub purged_at: Timestamp,
    /// No update starts automatically before this time, because the last one could not start.
    pub retry_at: Timestamp,
    /// The update that can be rolled back. If its snapshot is in the trash, its `volumes` are the
    /// names of the entries.
    pub kept: Option<Journal>,
    /// Newest first.
    pub history: Vec<UpdateRun>,
}

impl Record {
    /// Creates the record of a job without updates.
    pub fn new(key: &JobKey) -> Self {
        Self { namespace: key.namespace.to_string(), job_id: key.id.to_string(), ..Self::default() }
    }

    /// Returns the key of the job.
    pub fn key(&self) -> JobKey {
        JobKey::new(&self.namespace, self.job_id.as_str())
    }

    /// Adds a digest to [`Self::tried`].
    pub fn add_tried(&mut self, digest: &str) {
        self.tried.retain(|known| known != digest);
        self.tried.push(digest.to_owned());
        self.tried.drain(..self.tried.len().saturating_sub(MAX_TRIED));
    }

    /// Records the image that the versions submitted before `until` have run.
    pub fn add_original(&mut self, until: Timestamp, pin: Pin) {
        let original = (until, pin);
        if !self.originals.contains(&original) {
            self.originals.push(original);
            self.originals.drain(..self.originals.len().saturating_sub(MAX_ORIGINALS));
        }
    }

    /// Returns the pins for a stored version, in the order of their precedence.
    pub fn originals_of(&self, job: &Job) -> Vec<Pin> {
        let later = self.originals.iter().filter(|(until, _)| job.submit_time < *until);
        later.map(|(_, pin)| pin.clone()).collect()
    }

    /// Adds a finished update to [`Self::history`], in place of one with the same ID.
    pub fn add_run(&mut self, run: UpdateRun) {
        self.history.retain(|known| known.id != run.id);
        self.history.insert(0, run);
        let mut changes = 0;
        self.history.truncate(MAX_HISTORY);
        self.history.retain(|run| {
            changes += run.changes.len();
            changes <= 2 * MAX_TASKS
        });
    }
}

//! Automatic image updates. Unlike most views, the agent also encodes these types.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};
use stead_model::Timestamp;

/// The response of `GET /v1/updates` and `PUT /v1/updates/check`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ImageUpdates {
    /// The images of all jobs that are not stopped, sorted by namespace and job.
    pub images: Vec<ImageStatus>,
    /// The updates in progress and the latest finished ones, newest first.
    pub history: Vec<UpdateRun>,
}

/// The image of one task, and the result of the last registry check.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ImageStatus {
    /// Namespace of the job.
    pub namespace: String,
    /// ID of the job.
    #[serde(rename = "JobID")]
    pub job_id: String,
    /// Name of the group.
    pub group: String,
    /// Name of the task.
    pub task: String,
    /// `auto`, `notify` or `off`.
    pub mode: String,
    /// `digest`, or the version range that the task follows.
    pub follows: String,
    /// The image that the task runs, without a digest.
    pub image: String,
    /// Digest of the image that the task runs. Empty if it is unknown.
    pub digest: String,
    /// The image of the available update, without a digest. Empty if there is none.
    pub available: String,
    /// Digest of the available update.
    pub available_digest: String,
    /// The highest tag of the same form, if the task does not follow it.
    pub newest_tag: String,
    /// One of the constants of this type.
    pub status: String,
    /// The reason for the status, with the fix if there is one.
    pub explanation: String,
    /// Time at which the available digest was first seen, or zero.
    pub first_seen: Timestamp,
    /// Earliest time at which a scheduled update is applied, or zero.
    pub apply_after: Timestamp,
    /// Time of the last check, or zero.
    pub checked_at: Timestamp,
}

impl ImageStatus {
    /// The registry has not been checked for this image.
    pub const UNCHECKED: &str = "unchecked";
    /// There is no update.
    pub const CURRENT: &str = "current";
    /// There is no update, because only versions beyond the task's range still get new images.
    pub const ENDED: &str = "range-ended";
    /// An update exists, and is applied only on request.
    pub const AVAILABLE: &str = "available";
    /// An update waits for its minimum age, its window or the job.
    pub const SCHEDULED: &str = "scheduled";
    /// An update is in progress.
    pub const UPDATING: &str = "updating";
    /// The update failed or was reverted, and is applied only on request.
    pub const REJECTED: &str = "rejected";
    /// The check failed, or the settings are invalid.
    pub const ERROR: &str = "error";

    /// Returns whether `PUT /v1/updates/apply` would change this image.
    pub fn has_update(&self) -> bool {
        !self.available.is_empty() && self.status != Self::UPDATING
    }
}

/// One update of a job, and the response of `PUT /v1/updates/apply`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct UpdateRun {
    /// UUID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Namespace of the job.
    pub namespace: String,
    /// ID of the job.
    #[serde(rename = "JobID")]
    pub job_id: String,
    /// The images that the update replaces.
    pub changes: Vec<ImageChange>,
    /// One of the constants of this type.
    pub status: String,
    /// The current step, or the reason for the result.
    pub explanation: String,
    /// Start time.
    pub started_at: Timestamp,
    /// End time, or zero.
    pub finished_at: Timestamp,
}

impl UpdateRun {
    /// In progress.
    pub const RUNNING: &str = "running";
    /// The new images are healthy.
    pub const APPLIED: &str = "applied";
    /// The new images failed. The previous images and data were restored.
    pub const ROLLED_BACK: &str = "rolled-back";
    /// An operator changed or stopped the job during the update.
    pub const SUPERSEDED: &str = "superseded";
    /// A step before the deployment failed, so the job runs its previous images.
    pub const FAILED: &str = "failed";
    /// A risk needs a confirmation. The explanation names it.
    pub const HELD: &str = "held";
}

/// The change of one task's image. Both references have a digest if it is known.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ImageChange {
    /// Name of the group.
    pub group: String,
    /// Name of the task.
    pub task: String,
    /// The previous image.
    pub from: String,
    /// The new image.
    pub to: String,
}

/// The body of `PUT /v1/updates/check` and `PUT /v1/updates/apply`. The query has the namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct UpdateRequest {
    /// ID of the job. For a check, empty selects all jobs.
    #[serde(rename = "JobID")]
    pub job_id: String,
}

/// Abbreviates the digest in an image reference, or a bare digest, to 12 digits.
pub fn short_image(image: &str) -> String {
    match image.rsplit_once("sha256:") {
        Some((name, digest)) => name.chars().chain(digest.chars().take(12)).collect(),
        None => image.to_owned(),
    }
}

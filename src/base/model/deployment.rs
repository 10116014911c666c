//! Deployments and their per-group progress. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::id::{AllocId, DeploymentId, JobKey};
use super::time::{self, Nanos, Timestamp};
use super::{Index, go_json};
use crate::reason::DeploymentReason;

/// The rollout of one job version.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Deployment {
    /// UUID.
    #[serde(rename = "ID")]
    pub id: DeploymentId,
    /// Namespace of the job.
    pub namespace: String,
    /// ID of the job.
    #[serde(rename = "JobID")]
    pub job_id: String,
    /// The job version being rolled out.
    pub job_version: u64,
    /// The job's modify index when the deployment started.
    pub job_modify_index: Index,
    /// Modify index of the job's specification when the deployment started.
    pub job_spec_modify_index: Index,
    /// The job's create index.
    pub job_create_index: Index,
    /// Nomad Enterprise only.
    pub is_multiregion: bool,
    /// Progress by group name.
    #[serde(with = "go_json")]
    pub task_groups: BTreeMap<String, DeploymentState>,
    /// Current status.
    pub status: DeploymentStatus,
    /// Human-readable reason for `status`.
    pub status_description: String,
    /// Priority of the deployment's evaluations.
    pub eval_priority: i64,
    /// Raft index at creation.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
    /// Creation time.
    pub create_time: Timestamp,
    /// Time of the last change.
    pub modify_time: Timestamp,
}

impl Deployment {
    /// Parses the status description.
    pub fn reason(&self) -> DeploymentReason {
        DeploymentReason::of(&self.status_description)
    }

    /// Returns the key of the job.
    pub fn job_key(&self) -> JobKey {
        JobKey::new(self.namespace.as_str(), self.job_id.as_str())
    }

    /// Whether the deployment has not reached a terminal status.
    pub fn is_active(&self) -> bool {
        self.status.is_active()
    }

    /// Whether canaries are waiting for promotion.
    pub fn requires_promotion(&self) -> bool {
        self.is_active() && self.task_groups.values().any(|g| g.desired_canaries > 0 && !g.promoted)
    }
}

/// Progress of one group in a deployment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[expect(clippy::struct_excessive_bools, reason = "Nomad's fields")]
pub struct DeploymentState {
    /// Whether a failure reverts to the last stable version.
    pub auto_revert: bool,
    /// Whether healthy canaries are promoted automatically.
    pub auto_promote: bool,
    /// Time without progress after which the deployment fails.
    pub progress_deadline: Nanos,
    /// The current progress deadline.
    #[serde(with = "time::rfc3339")]
    pub require_progress_by: Timestamp,
    /// Whether the canaries were promoted.
    pub promoted: bool,
    /// IDs of the placed canaries.
    #[serde(with = "go_json")]
    pub placed_canaries: Vec<AllocId>,
    /// Desired number of canaries.
    pub desired_canaries: i64,
    /// Desired total number of allocations.
    pub desired_total: i64,
    /// Number of placed allocations.
    pub placed_allocs: i64,
    /// Number of healthy allocations.
    pub healthy_allocs: i64,
    /// Number of unhealthy allocations.
    pub unhealthy_allocs: i64,
}

/// Status of a deployment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DeploymentStatus {
    /// Newly created.
    #[default]
    Initializing,
    /// Multi-region only.
    Pending,
    /// In progress.
    Running,
    /// Paused by an operator.
    Paused,
    /// Multi-region only.
    Blocked,
    /// Multi-region only.
    Unblocking,
    /// Completed successfully.
    Successful,
    /// Failed, or marked as failed by an operator.
    Failed,
    /// Superseded by a newer version, or the job was stopped.
    Cancelled,
}

impl DeploymentStatus {
    /// Whether the status is not terminal.
    pub fn is_active(self) -> bool {
        match self {
            Self::Initializing
            | Self::Pending
            | Self::Running
            | Self::Paused
            | Self::Blocked
            | Self::Unblocking => true,
            Self::Successful | Self::Failed | Self::Cancelled => false,
        }
    }
}

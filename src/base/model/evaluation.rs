//! Evaluations, the scheduler's units of work. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Index;
use super::id::{DeploymentId, EvalId, JobKey, NodeId};
use super::metric::AllocMetric;
use super::plan::PlanAnnotations;
use super::time::{Nanos, Timestamp};

/// Start of the status description of an evaluation that failed because the scheduler cannot process
/// its job. The cause follows. The CLI matches this text.
pub const SET_ASIDE_PREFIX: &str = "job is set aside: ";

/// A request to reconcile a job's allocations with its specification. Empty fields are omitted, as
/// in Nomad.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Evaluation {
    /// UUID.
    #[serde(rename = "ID")]
    pub id: EvalId,
    /// Namespace of the job.
    pub namespace: String,
    /// The job's priority, unless the request overrode it.
    pub priority: i64,
    /// The scheduler: a job type, or `_core`.
    #[serde(rename = "Type")]
    pub kind: String,
    /// The cause of the evaluation.
    pub triggered_by: EvalTrigger,
    /// ID of the job.
    #[serde(rename = "JobID")]
    pub job_id: String,
    /// Modify index of the job specification being evaluated.
    #[serde(skip_serializing_if = "is_zero")]
    pub job_modify_index: Index,
    /// The node that triggered the evaluation, if any.
    #[serde(rename = "NodeID", skip_serializing_if = "NodeId::is_empty")]
    pub node_id: NodeId,
    /// Modify index of that node.
    #[serde(skip_serializing_if = "is_zero")]
    pub node_modify_index: Index,
    /// The deployment that the evaluation belongs to.
    #[serde(rename = "DeploymentID", skip_serializing_if = "DeploymentId::is_empty")]
    pub deployment_id: DeploymentId,
    /// Current status.
    pub status: EvalStatus,
    /// Human-readable reason for `status`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub status_description: String,
    /// Deprecated form of `wait_until`.
    #[serde(skip_serializing_if = "is_zero_duration")]
    pub wait: Nanos,
    /// Earliest time at which the evaluation may be processed.
    #[serde(with = "super::time::rfc3339", skip_serializing_if = "is_never")]
    pub wait_until: Timestamp,
    /// The follow-up evaluation.
    #[serde(skip_serializing_if = "EvalId::is_empty")]
    pub next_eval: EvalId,
    /// The evaluation that created this one.
    #[serde(skip_serializing_if = "EvalId::is_empty")]
    pub previous_eval: EvalId,
    /// The blocked evaluation that waits for capacity for the failed placements.
    #[serde(skip_serializing_if = "EvalId::is_empty")]
    pub blocked_eval: EvalId,
    /// Placement failures by group.
    #[serde(
        rename = "FailedTGAllocs",
        skip_serializing_if = "BTreeMap::is_empty",
        deserialize_with = "super::go_json::deserialize"
    )]
    pub failed_tg_allocs: BTreeMap<String, AllocMetric>,
    /// Summary of the plan's changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plan_annotations: Option<PlanAnnotations>,
    /// Feasibility by computed node class. Blocked evaluations only.
    #[serde(
        skip_serializing_if = "BTreeMap::is_empty",
        deserialize_with = "super::go_json::deserialize"
    )]
    pub class_eligibility: BTreeMap<String, bool>,
    /// Nomad Enterprise only.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub quota_limit_reached: String,
    /// Whether constraints on unique attributes make `class_eligibility` unusable. Blocked
    /// evaluations only.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub escaped_computed_class: bool,
    /// Whether `plan_annotations` were requested.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub annotate_plan: bool,
    /// Number of allocations that could not be placed, by group.
    #[serde(
        skip_serializing_if = "BTreeMap::is_empty",
        deserialize_with = "super::go_json::deserialize"
    )]
    pub queued_allocations: BTreeMap<String, i64>,
    /// Index of the state snapshot that the scheduler used.
    #[serde(skip_serializing_if = "is_zero")]
    pub snapshot_index: Index,
    /// Raft index at creation.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
    /// Creation time.
    pub create_time: Timestamp,
    /// Time of the last change.
    pub modify_time: Timestamp,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_zero(number: &u64) -> bool {
    *number == 0
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_zero_duration(time: &Nanos) -> bool {
    time.0 == 0
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_never(time: &Timestamp) -> bool {
    time.is_never()
}

impl Evaluation {
    /// Returns the key of the job.
    pub fn job_key(&self) -> JobKey {
        JobKey::new(self.namespace.as_str(), self.job_id.as_str())
    }

    /// Returns the cause if this evaluation set its job aside.
    pub fn set_aside_cause(&self) -> Option<&str> {
        self.status_description.strip_prefix(SET_ASIDE_PREFIX)
    }

    /// Whether the status is final.
    pub fn is_terminal(&self) -> bool {
        match self.status {
            EvalStatus::Complete | EvalStatus::Failed | EvalStatus::Canceled => true,
            EvalStatus::Pending | EvalStatus::Blocked => false,
        }
    }
}

/// Status of an evaluation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EvalStatus {
    /// Waiting for capacity.
    Blocked,
    /// Waiting for a scheduler.
    #[default]
    Pending,
    /// Processed.
    Complete,
    /// Processing failed.
    Failed,
    /// Superseded by another evaluation.
    Canceled,
}

/// The cause of an evaluation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum EvalTrigger {
    #[default]
    JobRegister,
    JobDeregister,
    PeriodicJob,
    NodeDrain,
    NodeUpdate,
    AllocStop,
    Scheduled,
    RollingUpdate,
    DeploymentWatcher,
    FailedFollowUp,
    MaxPlanAttempts,
    AllocFailure,
    QueuedAllocs,
    Preemption,
    JobScaling,
    MaxDisconnectTimeout,
    Reconnect,
    AllocReschedule,
}

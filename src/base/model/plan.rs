//! Scheduler plans and their results. A plan is specific enough that applying it requires no
//! further decisions. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::allocation::Allocation;
use super::deployment::{Deployment, DeploymentStatus};
use super::id::{DeploymentId, EvalId, NodeId};
use super::job::Job;
use super::{Index, go_json};

/// The changes that a scheduler proposes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Plan {
    /// The evaluation that produced the plan.
    pub eval_id: EvalId,
    /// Priority of the evaluation.
    pub priority: i64,
    /// Whether the plan is applied atomically.
    pub all_at_once: bool,
    /// The job version that the scheduler used, and that new allocations run.
    pub job: Option<Arc<Job>>,
    /// Index of the state snapshot that the plan is based on.
    pub snapshot_index: Index,
    /// Allocations to stop or to mark lost or unknown, by node, in their resulting state.
    pub node_update: BTreeMap<NodeId, Vec<Allocation>>,
    /// Allocations to place or update in place, by node.
    pub node_allocation: BTreeMap<NodeId, Vec<Allocation>>,
    /// Allocations to preempt, by node.
    pub node_preemptions: BTreeMap<NodeId, Vec<Allocation>>,
    /// A new or updated deployment.
    pub deployment: Option<Deployment>,
    /// Status changes of deployments that finish.
    pub deployment_updates: Vec<DeploymentStatusUpdate>,
    /// Summary of the changes, for display.
    pub annotations: Option<PlanAnnotations>,
}

impl Plan {
    /// Whether the plan changes nothing.
    pub fn is_no_op(&self) -> bool {
        self.node_update.is_empty()
            && self.node_allocation.is_empty()
            && self.node_preemptions.is_empty()
            && self.deployment.is_none()
            && self.deployment_updates.is_empty()
    }
}

/// The outcome of applying a plan.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PlanResult {
    /// Applied stops, by node.
    pub node_update: BTreeMap<NodeId, Vec<Allocation>>,
    /// Applied placements, by node.
    pub node_allocation: BTreeMap<NodeId, Vec<Allocation>>,
    /// Applied preemptions, by node.
    pub node_preemptions: BTreeMap<NodeId, Vec<Allocation>>,
    /// The deployment that was created or updated.
    pub deployment: Option<Deployment>,
    /// Applied deployment status changes.
    pub deployment_updates: Vec<DeploymentStatusUpdate>,
    /// Nodes whose changes were rejected, with the reason.
    pub rejected_nodes: BTreeMap<NodeId, String>,
    /// Set after a partial rejection. The scheduler must retry with state at or after this index.
    pub refresh_index: Index,
    /// Raft index at which the plan was applied.
    pub alloc_index: Index,
}

impl PlanResult {
    /// Whether the plan was applied without rejections.
    pub fn is_full(&self) -> bool {
        self.rejected_nodes.is_empty()
    }
}

/// A deployment's new status.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DeploymentStatusUpdate {
    /// ID of the deployment.
    #[serde(rename = "DeploymentID")]
    pub deployment_id: DeploymentId,
    /// The new status.
    pub status: DeploymentStatus,
    /// Human-readable reason for `status`.
    pub status_description: String,
}

/// Summary of a plan's changes, for display.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PlanAnnotations {
    /// Change counts by group.
    #[serde(rename = "DesiredTGUpdates", with = "go_json")]
    pub desired_tg_updates: BTreeMap<String, DesiredUpdates>,
    /// Allocations that would be preempted.
    #[serde(with = "go_json")]
    pub preempted_allocs: Vec<serde_json::Value>,
}

/// Number of a group's allocations that a plan affects, by kind of change.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DesiredUpdates {
    /// Unchanged.
    pub ignore: u64,
    /// Placed.
    pub place: u64,
    /// Migrated.
    pub migrate: u64,
    /// Stopped.
    pub stop: u64,
    /// Updated in place.
    pub in_place_update: u64,
    /// Stopped and replaced.
    pub destructive_update: u64,
    /// Placed as canaries.
    pub canary: u64,
    /// Preempted.
    pub preemptions: u64,
    /// Marked unknown.
    pub disconnect: u64,
    /// Reconnected.
    pub reconnect: u64,
    /// Rescheduled immediately.
    pub reschedule_now: u64,
    /// Rescheduled after a delay.
    pub reschedule_later: u64,
}

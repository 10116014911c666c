//! Scheduler output. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use stead_model::{AllocMetric, DeploymentId, Evaluation, Plan};

/// Result of scheduling one evaluation.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Outcome {
    /// The changes to apply. New allocations carry only their job's version, not the job.
    pub plan: Plan,
    /// Placement metrics of the groups that could not be placed completely.
    pub failed: BTreeMap<String, AllocMetric>,
    /// Number of unplaced allocations per group.
    pub queued: BTreeMap<String, i64>,
    /// Delayed evaluations. The plan references them, so they must be stored before it is applied.
    pub follow_ups: Vec<Evaluation>,
    /// The evaluation that waits for capacity. If it has the ID of the current evaluation, that one
    /// stays blocked.
    pub blocked: Option<Evaluation>,
    /// The job's current deployment, new or existing.
    pub deployment_id: DeploymentId,
}

impl Outcome {
    /// Whether every requested allocation was placed.
    pub fn is_complete(&self) -> bool {
        self.failed.is_empty()
    }
}

//! Evaluations, deployments and the scheduler configuration.

use std::collections::BTreeMap;

use serde::Deserialize;
use stead_model::AllocMetric;
use stead_model::deployment::DeploymentState;
use stead_model::plan::PlanAnnotations;
use stead_model::reason::DeploymentReason;

use crate::status::EvalStatus;

/// An evaluation.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Evaluation {
    #[serde(rename = "ID")]
    pub id: String,
    pub namespace: String,
    pub priority: i64,
    #[serde(rename = "Type")]
    pub kind: String,
    pub triggered_by: String,
    #[serde(rename = "JobID")]
    pub job_id: String,
    #[serde(rename = "NodeID")]
    pub node_id: String,
    #[serde(rename = "DeploymentID")]
    pub deployment_id: String,
    pub status: String,
    pub status_description: String,
    pub wait_until: String,
    pub next_eval: String,
    pub previous_eval: String,
    pub blocked_eval: String,
    #[serde(rename = "FailedTGAllocs")]
    pub failed_tg_allocs: BTreeMap<String, AllocMetric>,
    pub plan_annotations: PlanAnnotations,
    pub job_modify_index: u64,
    pub create_index: u64,
    pub modify_index: u64,
    pub create_time: i64,
    pub modify_time: i64,
}

impl Evaluation {
    /// Whether this evaluation set its job aside, because the scheduler cannot process it.
    pub fn is_set_aside(&self) -> bool {
        self.status_description.starts_with(stead_model::evaluation::SET_ASIDE_PREFIX)
    }

    /// Formats the "Placement Failures" column of evaluation tables.
    pub fn placement_failures(&self) -> String {
        if self.status() == EvalStatus::Blocked {
            "N/A - In Progress".to_owned()
        } else {
            (!self.failed_tg_allocs.is_empty()).to_string()
        }
    }
}

/// The response to deleting evaluations.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DeletedEvals {
    pub count: u64,
}

/// A deployment.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Deployment {
    #[serde(rename = "ID")]
    pub id: String,
    pub namespace: String,
    #[serde(rename = "JobID")]
    pub job_id: String,
    pub job_version: i64,
    pub job_create_index: u64,
    pub task_groups: BTreeMap<String, DeploymentState>,
    pub status: String,
    pub status_description: String,
    pub create_index: u64,
    pub create_time: i64,
    pub modify_time: i64,
}

impl Deployment {
    /// Parses the status description.
    pub fn reason(&self) -> DeploymentReason {
        DeploymentReason::of(&self.status_description)
    }
}

/// The response to reading the scheduler configuration.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SchedulerConfigResponse {
    pub scheduler_config: SchedulerConfig,
}

/// Cluster-wide scheduler settings.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[expect(clippy::struct_excessive_bools, reason = "mirrors the API's fields")]
pub struct SchedulerConfig {
    pub scheduler_algorithm: String,
    pub memory_oversubscription_enabled: bool,
    pub reject_job_registration: bool,
    pub pause_eval_broker: bool,
    pub preemption_config: PreemptionConfig,
    pub node_limit_for_feasibility_checks: u64,
    pub modify_index: u64,
}

/// The job types that may preempt allocations.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[expect(clippy::struct_excessive_bools, reason = "mirrors the API's fields")]
pub struct PreemptionConfig {
    pub system_scheduler_enabled: bool,
    pub service_scheduler_enabled: bool,
    pub batch_scheduler_enabled: bool,
    pub sys_batch_scheduler_enabled: bool,
}

/// The response to changing the scheduler configuration.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SchedulerConfigUpdate {
    /// False if the check-and-set index did not match.
    pub updated: bool,
}

//! The status of the autoscaler. Unlike most views, the agent also encodes these types.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};
use stead_model::Timestamp;

/// The response of `GET /v1/scaling/status`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AutoscalerStatus {
    /// Whether the leader's configuration enables the autoscaler.
    pub enabled: bool,
    /// The policies that the caller may read, sorted by name.
    pub policies: Vec<AutoscalerPolicy>,
    /// Errors of policy files, each with the file's path.
    pub errors: Vec<String>,
}

/// One policy, with its latest evaluation.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AutoscalerPolicy {
    /// `<job>/<group>` for a job's policy, and the block's label for a file's.
    pub name: String,
    /// Path of the policy file. Empty for a job's policy.
    pub file: String,
    /// Namespace of the scaled job. Empty if the policy scales nodes.
    pub namespace: String,
    /// ID of the scaled job. Empty if the policy scales nodes.
    #[serde(rename = "JobID")]
    pub job_id: String,
    /// Name of the scaled group. Empty if the policy scales nodes.
    pub group: String,
    /// Minimum count.
    pub min: i64,
    /// Maximum count.
    pub max: i64,
    /// The target's count at the latest evaluation, if it is known.
    pub count: Option<i64>,
    /// One of the constants of this type.
    pub status: String,
    /// The reason for the status, with the fix if there is one.
    pub explanation: String,
    /// Parts of the policy that are ignored or adjusted.
    pub warnings: Vec<String>,
    /// Time of the latest evaluation, or zero.
    pub evaluated_at: Timestamp,
    /// End of the cooldown that delays a change, or zero.
    pub cooldown_until: Timestamp,
    /// The results of the latest evaluation that ran the checks.
    pub checks: Vec<AutoscalerCheck>,
    /// The cloud servers that the policy created.
    pub servers: Vec<AutoscalerServer>,
    /// The latest changes and failed changes, newest first.
    pub history: Vec<AutoscalerEvent>,
}

impl AutoscalerPolicy {
    /// The policy or the autoscaler is disabled, or the policy is outside its schedule.
    pub const INACTIVE: &str = "inactive";
    /// The policy cannot be read.
    pub const INVALID: &str = "invalid";
    /// The target is changing, or the metrics are not available yet.
    pub const WAITING: &str = "waiting";
    /// The count needs no change.
    pub const STEADY: &str = "steady";
    /// A change waits for the end of the cooldown.
    pub const COOLDOWN: &str = "cooldown";
    /// The count is being changed.
    pub const SCALING: &str = "scaling";
    /// A query or a change failed.
    pub const FAILING: &str = "failing";

    /// Returns whether the operator must act.
    pub fn has_error(&self) -> bool {
        [Self::INVALID, Self::FAILING].contains(&self.status.as_str())
    }
}

/// The result of one check.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AutoscalerCheck {
    /// Label of the `check` block.
    pub name: String,
    /// The check's `group`, or empty.
    pub group: String,
    /// The query as it is written. Empty for `fixed-value`.
    pub query: String,
    /// The newest value of the query, if there is one.
    pub value: Option<f64>,
    /// The count that the check proposes within `min` and `max`, if it has a result.
    pub count: Option<i64>,
    /// Whether this check decided the evaluation.
    pub is_deciding: bool,
    /// The calculation, or the reason why there is no result.
    pub explanation: String,
}

/// A cloud server of a policy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AutoscalerServer {
    /// Name of the server and of its node.
    pub name: String,
    /// ID of the node. Empty until it has registered.
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// Such as `creating`, `ready` or `draining`.
    pub status: String,
    /// Details of the status, such as the reason why the server is not deleted.
    pub explanation: String,
}

/// A change of a target's count.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AutoscalerEvent {
    /// Time of the change.
    pub time: Timestamp,
    /// The count before.
    pub from: i64,
    /// The requested count.
    pub to: i64,
    /// The deciding check and its calculation.
    pub reason: String,
    /// The reason why the change failed. Empty if it succeeded.
    pub error: String,
}

/// Formats a query's value with at most two decimals, or more if it is below 0.1.
pub fn format_metric(value: f64) -> String {
    let decimals = if value.abs() < 0.1 { 4 } else { 2 };
    let text = format!("{value:.decimals$}");
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

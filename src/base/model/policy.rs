//! Restart, reschedule, update, migrate, disconnect, periodic and parameterized policies.
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

use super::time::Nanos;

/// Policy for restarting an exited task on the same node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RestartPolicy {
    /// Maximum restarts within `interval`.
    pub attempts: i64,
    /// Window in which attempts are counted.
    pub interval: Nanos,
    /// Delay before a restart.
    pub delay: Nanos,
    /// Behaviour once the attempts are exhausted: `fail` or `delay`.
    pub mode: String,
    /// Whether templates are re-rendered on restart.
    pub render_templates: bool,
}

/// Policy for replacing a failed allocation, possibly on another node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ReschedulePolicy {
    /// Maximum attempts within `interval`, unless `unlimited` is set.
    pub attempts: i64,
    /// Window in which attempts are counted.
    pub interval: Nanos,
    /// Initial delay.
    pub delay: Nanos,
    /// `constant`, `exponential` or `fibonacci`.
    pub delay_function: String,
    /// Maximum delay.
    pub max_delay: Nanos,
    /// Whether the number of attempts is unlimited.
    pub unlimited: bool,
}

/// Strategy for rolling out a job change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct UpdateStrategy {
    /// Delay between batches when health is not tracked.
    pub stagger: Nanos,
    /// Number of allocations updated at once. 0 updates all of them, without a deployment.
    pub max_parallel: i64,
    /// `checks`, `task_states` or `manual`.
    pub health_check: String,
    /// Time that an allocation must stay healthy before it is marked healthy.
    pub min_healthy_time: Nanos,
    /// Time after which an allocation that is not yet healthy is marked unhealthy.
    pub healthy_deadline: Nanos,
    /// Time without progress after which the deployment fails.
    pub progress_deadline: Nanos,
    /// Whether a failed deployment reverts to the last stable version.
    pub auto_revert: bool,
    /// Whether healthy canaries are promoted automatically.
    pub auto_promote: bool,
    /// Number of canaries to place alongside the old allocations first.
    pub canary: i64,
}

/// Strategy for migrating allocations off a draining node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct MigrateStrategy {
    /// Number of allocations migrated at once.
    pub max_parallel: i64,
    /// `checks` or `task_states`.
    pub health_check: String,
    /// Time that a replacement must stay healthy before it is marked healthy.
    pub min_healthy_time: Nanos,
    /// Time after which a replacement that is not yet healthy is marked unhealthy.
    pub healthy_deadline: Nanos,
}

/// Behaviour when an allocation's node disconnects.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DisconnectStrategy {
    /// Time that the allocation stays `unknown` before it is lost.
    pub lost_after: Nanos,
    /// Time without server contact after which the node stops the allocation.
    pub stop_on_client_after: Option<Nanos>,
    /// Whether a replacement starts while the node is disconnected.
    pub replace: Option<bool>,
    /// Selects the allocation to keep when the node reconnects.
    pub reconcile: String,
}

/// Launch schedule of a batch job.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PeriodicConfig {
    /// Whether launches are enabled.
    pub enabled: bool,
    /// A single cron expression (legacy form).
    pub spec: String,
    /// Cron expressions. The earliest next launch applies.
    #[serde(deserialize_with = "super::go_json::deserialize")]
    pub specs: Vec<String>,
    /// Always `cron`.
    pub spec_type: String,
    /// Whether a launch waits for the previous one to finish.
    pub prohibit_overlap: bool,
    /// An IANA time zone.
    pub time_zone: String,
}

/// Inputs that a parameterized job accepts on dispatch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ParameterizedJobConfig {
    /// `optional`, `required` or `forbidden`.
    pub payload: String,
    /// Metadata keys that a dispatch must set.
    #[serde(with = "super::go_json")]
    pub meta_required: Vec<String>,
    /// Metadata keys that a dispatch may set.
    #[serde(with = "super::go_json")]
    pub meta_optional: Vec<String>,
}

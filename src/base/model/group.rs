//! Task groups, their ephemeral disk and scaling policies. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::constraint::{Affinity, Constraint, Spread};
use super::network::NetworkResource;
use super::policy::{
    DisconnectStrategy, MigrateStrategy, ReschedulePolicy, RestartPolicy, UpdateStrategy,
};
use super::service::Service;
use super::task::{Consul, Task};
use super::time::Nanos;
use super::volume::VolumeRequest;
use super::{Index, go_json};

/// Tasks that are placed together on one node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TaskGroup {
    /// Name, unique within the job.
    pub name: String,
    /// Desired number of allocations.
    pub count: i64,
    /// Placement constraints.
    #[serde(with = "go_json")]
    pub constraints: Vec<Constraint>,
    /// Placement preferences.
    #[serde(with = "go_json")]
    pub affinities: Vec<Affinity>,
    /// Spread rules.
    #[serde(with = "go_json")]
    pub spreads: Vec<Spread>,
    /// Tasks, in job file order.
    #[serde(with = "go_json")]
    pub tasks: Vec<Task>,
    /// Volumes by name.
    #[serde(with = "go_json")]
    pub volumes: BTreeMap<String, VolumeRequest>,
    /// Default restart policy of the tasks.
    pub restart_policy: RestartPolicy,
    /// Behaviour when the node disconnects.
    pub disconnect: Option<DisconnectStrategy>,
    /// Policy for replacing failed allocations. `None` for system jobs.
    pub reschedule_policy: Option<ReschedulePolicy>,
    /// The disk shared by the tasks.
    pub ephemeral_disk: EphemeralDisk,
    /// Rollout strategy. `None` for batch jobs.
    pub update: Option<UpdateStrategy>,
    /// Migration strategy for node drains. Service jobs only.
    pub migrate: Option<MigrateStrategy>,
    /// At most one network.
    #[serde(with = "go_json")]
    pub networks: Vec<NetworkResource>,
    /// Free-form metadata. Overrides the job's.
    #[serde(with = "go_json")]
    pub meta: BTreeMap<String, String>,
    /// Services of the group.
    #[serde(with = "go_json")]
    pub services: Vec<Service>,
    /// Delay between service deregistration and the first kill signal.
    pub shutdown_delay: Option<Nanos>,
    /// Maximum run time of a batch allocation.
    pub max_run_duration: Option<Nanos>,
    /// Deprecated and ignored.
    pub stop_after_client_disconnect: Option<Nanos>,
    /// Deprecated and ignored.
    pub max_client_disconnect: Option<Nanos>,
    /// Deprecated and ignored.
    pub prevent_reschedule_on_lost: bool,
    /// Scaling policy.
    pub scaling: Option<ScalingPolicy>,
    /// Stored as submitted.
    pub consul: Option<Consul>,
}

impl TaskGroup {
    /// Returns the services of the group and of its tasks.
    pub fn all_services(&self) -> impl Iterator<Item = &Service> {
        self.services.iter().chain(self.tasks.iter().flat_map(|task| &task.services))
    }

    /// Whether both groups' tasks have identical templates.
    pub fn has_templates_of(&self, other: &Self) -> bool {
        let own = self.tasks.iter().map(|task| &task.templates);
        own.eq(other.tasks.iter().map(|task| &task.templates))
    }

    /// Returns the task with this name.
    pub fn task(&self, name: &str) -> Option<&Task> {
        self.tasks.iter().find(|task| task.name == name)
    }

    /// Returns the network mode, or an empty string if the job sets none.
    pub fn network_mode(&self) -> &str {
        self.networks.first().map_or("", |network| network.mode.as_str())
    }
}

/// The disk shared by a group's tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct EphemeralDisk {
    /// Whether a replacement inherits the data, and prefers the same node.
    pub sticky: bool,
    /// Reserved size in MiB.
    #[serde(rename = "SizeMB")]
    pub size_mb: i64,
    /// Whether the data is copied to another node.
    pub migrate: bool,
}

/// Scaling policy of a group or task.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ScalingPolicy {
    /// UUID.
    #[serde(rename = "ID")]
    pub id: String,
    /// `horizontal`, `vertical_cpu` or `vertical_mem`.
    #[serde(rename = "Type")]
    pub kind: String,
    /// The keys are `Namespace`, `Job`, `Group` and `Task`.
    #[serde(with = "go_json")]
    pub target: BTreeMap<String, String>,
    /// Opaque to the servers.
    pub policy: Option<Map<String, Value>>,
    /// Minimum count.
    pub min: i64,
    /// Maximum count.
    pub max: i64,
    /// Whether the policy is enabled.
    pub enabled: bool,
    /// Raft index at creation.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
}

impl ScalingPolicy {
    /// Returns the namespace and the ID of the target's job. Both are empty before registration.
    pub fn job(&self) -> (&str, &str) {
        let part = |key: &str| self.target.get(key).map_or("", String::as_str);
        (part("Namespace"), part("Job"))
    }
}

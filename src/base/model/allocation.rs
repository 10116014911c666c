//! Allocations and the task states that nodes report for them. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::group::TaskGroup;
use super::handover::Handover;
use super::id::{AllocId, DeploymentId, EvalId, JobKey, NodeId};
use super::job::Job;
use super::metric::AllocMetric;
use super::network::DnsConfig;
use super::resources::AllocatedResources;
use super::service::{Registration, ServiceRegistration};
use super::time::{self, Nanos, Timestamp};
use super::{Index, go_json};

/// An instance of a task group, placed on a node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Allocation {
    /// UUID.
    #[serde(rename = "ID")]
    pub id: AllocId,
    /// Namespace of the job.
    pub namespace: String,
    /// The evaluation that placed the allocation.
    #[serde(rename = "EvalID")]
    pub eval_id: EvalId,
    /// `job.group[index]`.
    pub name: String,
    /// ID of the assigned node.
    #[serde(rename = "NodeID")]
    pub node_id: NodeId,
    /// Name of the assigned node.
    pub node_name: String,
    /// ID of the job.
    #[serde(rename = "JobID")]
    pub job_id: String,
    /// The job version that the allocation runs. Always set in memory. Omitted in the log and on
    /// disk, and re-linked through `job_version` (see [`Allocation::detached`]).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job: Option<Arc<Job>>,
    /// Set only while `job` is omitted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job_version: Option<u64>,
    /// Set only while `job` is omitted. Distinguishes a job that was purged and registered again
    /// under the same ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job_create_index: Option<Index>,
    /// Name of the task group.
    pub task_group: String,
    /// Resources assigned by the scheduler.
    pub allocated_resources: AllocatedResources,
    /// Scheduler metrics that explain the placement.
    pub metrics: AllocMetric,
    /// Status requested by the servers.
    pub desired_status: DesiredStatus,
    /// Human-readable reason for `desired_status`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub desired_description: String,
    /// Action requested of the next evaluation.
    #[serde(skip_serializing_if = "DesiredTransition::is_none")]
    pub desired_transition: DesiredTransition,
    /// Status reported by the node.
    pub client_status: ClientStatus,
    /// Human-readable reason for `client_status`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub client_description: String,
    /// Task states by task name.
    #[serde(with = "go_json")]
    pub task_states: BTreeMap<String, TaskState>,
    /// Transitions into and out of the `unknown` status.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "go_json::deserialize")]
    pub alloc_states: Vec<AllocStateChange>,
    /// The allocation that this one replaces.
    #[serde(skip_serializing_if = "AllocId::is_empty")]
    pub previous_allocation: AllocId,
    /// The allocation that replaces this one.
    #[serde(skip_serializing_if = "AllocId::is_empty")]
    pub next_allocation: AllocId,
    /// Set while the allocation takes over from one that still runs. Nomad has no such field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub handover: Option<Handover>,
    /// The deployment that the allocation belongs to.
    #[serde(rename = "DeploymentID", skip_serializing_if = "DeploymentId::is_empty")]
    pub deployment_id: DeploymentId,
    /// Health within the deployment.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deployment_status: Option<AllocDeploymentStatus>,
    /// Reschedule history.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reschedule_tracker: Option<RescheduleTracker>,
    /// Network addresses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub network_status: Option<AllocNetworkStatus>,
    /// Current service registrations.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<Registration>,
    /// The fields of those registrations that only Consul's catalog has, by registration ID.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub service_details: BTreeMap<String, crate::consul::ServiceDetails>,
    /// The evaluation that will reschedule the allocation after a delay.
    #[serde(rename = "FollowupEvalID", skip_serializing_if = "EvalId::is_empty")]
    pub followup_eval_id: EvalId,
    /// Allocations that were preempted to place this one.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "go_json::deserialize")]
    pub preempted_allocations: Vec<AllocId>,
    /// The allocation that preempted this one.
    #[serde(skip_serializing_if = "AllocId::is_empty")]
    pub preempted_by_allocation: AllocId,
    /// Raft index at creation.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
    /// Raft index of the last change made by a server rather than the node. Nodes watch this index.
    pub alloc_modify_index: Index,
    /// Creation time.
    pub create_time: Timestamp,
    /// Time of the last change.
    pub modify_time: Timestamp,
}

impl Allocation {
    /// Returns a copy with only the identifying fields, as the base of a status update.
    #[must_use]
    pub fn bare(&self) -> Self {
        Self {
            id: self.id.clone(),
            namespace: self.namespace.clone(),
            job_id: self.job_id.clone(),
            node_id: self.node_id.clone(),
            task_group: self.task_group.clone(),
            ..Self::default()
        }
    }

    /// Returns the key of the job.
    pub fn job_key(&self) -> JobKey {
        JobKey::new(self.namespace.as_str(), self.job_id.as_str())
    }

    /// Returns the job version that the allocation runs.
    pub fn version(&self) -> u64 {
        self.job.as_ref().map(|job| job.version).or(self.job_version).unwrap_or_default()
    }

    /// Returns the task group from the allocation's own job version.
    pub fn group(&self) -> Option<&TaskGroup> {
        self.job.as_ref()?.group(&self.task_group)
    }

    /// Whether the group has a CSI volume.
    pub fn uses_csi_volumes(&self) -> bool {
        self.group().is_some_and(|group| group.volumes.values().any(|volume| volume.kind == "csi"))
    }

    /// Whether a task of the group is a CSI plugin.
    pub fn is_csi_plugin(&self) -> bool {
        self.group()
            .is_some_and(|group| group.tasks.iter().any(|task| task.csi_plugin_config.is_some()))
    }

    /// Returns the allocation's entries in the service catalog.
    pub fn service_registrations(&self) -> impl Iterator<Item = ServiceRegistration> + '_ {
        let listed = self.services.iter().filter(|service| !service.withdrawn);
        listed.map(|service| ServiceRegistration {
            id: service.id.clone(),
            service_name: service.name.clone(),
            namespace: self.namespace.clone(),
            node_id: self.node_id.clone(),
            datacenter: service.datacenter.clone(),
            job_id: self.job_id.clone(),
            alloc_id: self.id.clone(),
            tags: service.tags.clone(),
            address: service.address.clone(),
            port: service.port,
            create_index: service.create_index,
            modify_index: service.modify_index,
            status: service.status,
        })
    }

    /// Returns the index in the allocation's name, or `None` if the name has no index.
    pub fn index(&self) -> Option<u64> {
        let (_, rest) = self.name.rsplit_once('[')?;
        rest.strip_suffix(']')?.parse().ok()
    }

    /// Returns the stored form, in which the job is replaced by its version and create index.
    #[must_use]
    pub fn detached(&self) -> Self {
        let created = self.job.as_ref().map(|job| job.create_index).or(self.job_create_index);
        let version = self.version();
        // The job is an `Arc`, so cloning and discarding it is cheap.
        Self { job: None, job_version: Some(version), job_create_index: created, ..self.clone() }
    }

    /// Returns a copy whose job has no other group, so that its size does not depend on theirs.
    #[must_use]
    pub fn with_own_group(&self) -> Self {
        let job = self.job.as_deref().map(|job| {
            let own = job.task_groups.iter().find(|group| group.name == self.task_group);
            Arc::new(Job { task_groups: Vec::from_iter(own.cloned()).into(), ..job.clone() })
        });
        Self { job, ..self.clone() }
    }

    /// Returns the in-memory form, linked to `job`.
    #[must_use]
    pub fn attached(mut self, job: Arc<Job>) -> Self {
        self.job = Some(job);
        self.job_version = None;
        self.job_create_index = None;
        self
    }

    /// Returns the host ports that the allocation holds exclusively.
    pub fn host_ports(&self) -> impl Iterator<Item = u16> {
        let ports = self.allocated_resources.shared.ports.iter();
        ports.filter(|port| !port.ignore_collision).map(|port| port.value)
    }

    /// Whether the desired status is `stop` or `evict`.
    pub fn is_server_terminal(&self) -> bool {
        match self.desired_status {
            DesiredStatus::Stop | DesiredStatus::Evict => true,
            DesiredStatus::Run => false,
        }
    }

    /// Whether the node has reported a terminal status.
    pub fn is_client_terminal(&self) -> bool {
        self.client_status.is_terminal()
    }

    /// Whether the desired or the client status is terminal.
    ///
    /// As in Nomad, resources are freed only once [`Allocation::is_client_terminal`] is true.
    pub fn is_terminal(&self) -> bool {
        self.is_server_terminal() || self.is_client_terminal()
    }
}

/// Allocation status requested by the servers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DesiredStatus {
    /// The allocation should run.
    #[default]
    Run,
    /// The allocation should stop.
    Stop,
    /// The allocation was preempted.
    Evict,
}

stead_sys::text_enum! {
    /// Allocation status reported by a node.
    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
    #[serde(rename_all = "lowercase")]
    pub enum ClientStatus {
        /// Not started.
        #[default]
        Pending = "pending",
        /// At least one task is running.
        Running = "running",
        /// Finished successfully.
        Complete = "complete",
        /// Finished with a failure.
        Failed = "failed",
        /// The node went down.
        Lost = "lost",
        /// The node is disconnected.
        Unknown = "unknown",
    }
    /// Returns the serialized name.
    pub fn as_str;
}

impl ClientStatus {
    /// Whether the status is final.
    pub fn is_terminal(self) -> bool {
        match self {
            Self::Complete | Self::Failed | Self::Lost => true,
            Self::Pending | Self::Running | Self::Unknown => false,
        }
    }
}

/// Action that the next evaluation should take on an allocation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DesiredTransition {
    /// Migrate to another node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub migrate: Option<bool>,
    /// Reschedule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reschedule: Option<bool>,
    /// Reschedule even if the reschedule policy forbids it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub force_reschedule: Option<bool>,
    /// Stop without the shutdown delay.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub no_shutdown_delay: Option<bool>,
    /// Stop without placing a replacement.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub migrate_disable_placement: Option<bool>,
}

impl DesiredTransition {
    /// Whether no action is requested.
    pub fn is_none(&self) -> bool {
        *self == Self::default()
    }

    /// Whether migration is requested.
    pub fn should_migrate(&self) -> bool {
        self.migrate == Some(true)
    }

    /// Whether rescheduling is requested.
    pub fn should_reschedule(&self) -> bool {
        self.reschedule == Some(true)
    }

    /// Whether rescheduling is requested regardless of the policy.
    pub fn should_force_reschedule(&self) -> bool {
        self.force_reschedule == Some(true)
    }
}

/// State of a task, as reported by its node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TaskState {
    /// Lifecycle phase.
    pub state: TaskPhase,
    /// Whether the task failed.
    pub failed: bool,
    /// Number of restarts.
    pub restarts: u64,
    /// Time of the last restart.
    #[serde(with = "time::rfc3339_or_null")]
    pub last_restart: Timestamp,
    /// Time of the last start.
    #[serde(with = "time::rfc3339_or_null")]
    pub started_at: Timestamp,
    /// Time of the final exit.
    #[serde(with = "time::rfc3339_or_null")]
    pub finished_at: Timestamp,
    /// The last ten events.
    #[serde(with = "go_json")]
    pub events: Vec<TaskEvent>,
    /// The [hold](crate::container::Hold) of a project's container, or empty.
    pub paused: String,
}

impl TaskState {
    /// Maximum number of retained events.
    pub const KEPT_EVENTS: usize = 10;

    /// Appends an event, dropping the oldest beyond [`Self::KEPT_EVENTS`].
    pub fn push(&mut self, event: TaskEvent) {
        self.events.push(event);
        if self.events.len() > Self::KEPT_EVENTS {
            let dropped = self.events.remove(0);
            crate::user_namespace::keep_status(dropped, &mut self.events);
        }
    }

    /// Whether the task was killed before it finished its work, such as a drained batch task. A
    /// task that was stopped because the main or leader tasks exited, or because it reached its
    /// maximum run duration, counts as finished.
    pub fn was_ended(&self) -> bool {
        let since = || self.events.iter().rev().take_while(|event| event.kind != "Started");
        let is_natural_stop =
            |kind: &str| matches!(kind, "Main Tasks Dead" | "Leader Task Dead" | EXPIRED);
        since().any(|event| event.kind == "Killing")
            && !since().any(|event| is_natural_stop(&event.kind))
    }

    /// Whether the task is dead and did not fail.
    pub fn is_successful(&self) -> bool {
        self.state == TaskPhase::Dead && !self.failed
    }
}

/// Event type for a task that reached `max_run_duration`.
pub const EXPIRED: &str = "Max Run Duration";

/// Lifecycle phase of a task.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TaskPhase {
    /// Not started, or waiting to restart.
    #[default]
    Pending,
    /// The task is running.
    Running,
    /// Exited and will not restart.
    Dead,
}

/// An entry in a task's event history.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TaskEvent {
    /// One of Nomad's event types. A string, because plugins and templates define their own.
    #[serde(rename = "Type")]
    pub kind: String,
    /// Time of the event.
    pub time: Timestamp,
    /// Human-readable message.
    pub display_message: String,
    /// Structured details.
    #[serde(deserialize_with = "go_json::deserialize")]
    pub details: BTreeMap<String, String>,
    /// Legacy copy of the `message` detail.
    pub message: String,
}

/// A transition into or out of the `unknown` status.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AllocStateChange {
    /// Name of the changed field.
    pub field: String,
    /// New value.
    pub value: String,
    /// Time of the change.
    #[serde(with = "time::rfc3339")]
    pub time: Timestamp,
}

/// Health of an allocation within its deployment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AllocDeploymentStatus {
    /// `None` until health is determined.
    pub healthy: Option<bool>,
    /// Time at which health was determined.
    #[serde(with = "time::rfc3339")]
    pub timestamp: Timestamp,
    /// Whether the allocation is a canary.
    pub canary: bool,
    /// Raft index of the last change.
    pub modify_index: Index,
}

/// Reschedule history of an allocation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RescheduleTracker {
    /// The last five reschedules.
    #[serde(with = "go_json")]
    pub events: Vec<RescheduleEvent>,
    /// `ok` or `no placement`.
    pub last_reschedule: String,
}

/// One reschedule.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RescheduleEvent {
    /// Time of the reschedule.
    pub reschedule_time: Timestamp,
    /// The replaced allocation.
    #[serde(rename = "PrevAllocID")]
    pub prev_alloc_id: AllocId,
    /// Node of the replaced allocation.
    #[serde(rename = "PrevNodeID")]
    pub prev_node_id: NodeId,
    /// The delay that was applied.
    pub delay: Nanos,
}

/// Network addresses of an allocation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AllocNetworkStatus {
    /// Interface name inside the network namespace.
    pub interface_name: String,
    /// IPv4 address.
    pub address: String,
    /// IPv6 address.
    #[serde(rename = "AddressIPv6")]
    pub address_ipv6: String,
    /// Resolver configuration.
    #[serde(rename = "DNS")]
    pub dns: Option<DnsConfig>,
}

//! Jobs, job summaries and job submissions. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::constraint::{Affinity, Constraint, Spread};
use super::cow_vec::SharedVec;
use super::group::TaskGroup;
use super::id::JobKey;
use super::policy::{ParameterizedJobConfig, PeriodicConfig, UpdateStrategy};
use super::time::Timestamp;
use super::{Index, go_json};

/// A validated job with all defaults filled in.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[expect(clippy::struct_excessive_bools, reason = "Nomad's job has these flags")]
pub struct Job {
    /// Whether the job is stopped. A stopped job is retained until it is purged or
    /// garbage-collected.
    pub stop: bool,
    /// Region. Defaults to `global`.
    pub region: String,
    /// Namespace.
    pub namespace: String,
    /// ID, unique within the namespace.
    #[serde(rename = "ID")]
    pub id: String,
    /// ID of the periodic or parameterized parent job, or empty.
    #[serde(rename = "ParentID")]
    pub parent_id: String,
    /// Display name, usually the same as the ID.
    pub name: String,
    /// Scheduler type.
    #[serde(rename = "Type")]
    pub kind: JobType,
    /// Priority from 1 to 100. Higher priorities are scheduled first.
    pub priority: i64,
    /// Whether plans are applied atomically.
    pub all_at_once: bool,
    /// Datacenter names, which may contain wildcards.
    #[serde(with = "go_json")]
    pub datacenters: Vec<String>,
    /// The node pool to place in.
    pub node_pool: String,
    /// Constraints that apply to every group.
    #[serde(with = "go_json")]
    pub constraints: Vec<Constraint>,
    /// Affinities that apply to every group.
    #[serde(with = "go_json")]
    pub affinities: Vec<Affinity>,
    /// Spreads that apply to every group.
    #[serde(with = "go_json")]
    pub spreads: Vec<Spread>,
    /// Task groups, in job file order.
    #[serde(with = "go_json")]
    pub task_groups: SharedVec<TaskGroup>,
    /// Job-level update strategy. Returned for Nomad compatibility; only the groups' strategies
    /// take effect.
    pub update: UpdateStrategy,
    /// Nomad Enterprise only. Stored as submitted.
    pub multiregion: Option<Value>,
    /// Launch schedule of a periodic job.
    pub periodic: Option<PeriodicConfig>,
    /// Inputs that a dispatch may supply.
    pub parameterized_job: Option<ParameterizedJobConfig>,
    /// Whether the job was created by a dispatch.
    pub dispatched: bool,
    /// Idempotency token of the dispatch.
    pub dispatch_idempotency_token: String,
    /// Dispatch payload, base64-encoded.
    pub payload: Option<String>,
    /// Free-form metadata.
    #[serde(with = "go_json")]
    pub meta: BTreeMap<String, String>,
    /// Description and links for the UI.
    #[serde(rename = "UI")]
    pub ui: Option<JobUi>,
    /// Legacy field, stored as submitted.
    pub consul_namespace: String,
    /// Legacy field, stored as submitted.
    pub vault_namespace: String,
    /// Accessor ID of the token that registered the job.
    #[serde(rename = "NomadTokenID")]
    pub nomad_token_id: String,
    /// Derived by the state machine.
    pub status: JobStatus,
    /// Human-readable reason for `status`.
    pub status_description: String,
    /// Whether this version has been deployed successfully. Auto-revert targets stable versions.
    pub stable: bool,
    /// Version of the specification, starting at 0.
    pub version: u64,
    /// Submission time of this version.
    pub submit_time: Timestamp,
    /// Raft index of the first registration.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
    /// Raft index of the last change to the specification.
    pub job_modify_index: Index,
    /// Tag of this version.
    pub version_tag: Option<JobVersionTag>,
}

impl Job {
    /// Returns the job's primary key.
    pub fn key(&self) -> JobKey {
        JobKey::new(self.namespace.as_str(), self.id.as_str())
    }

    /// Returns the group with this name.
    pub fn group(&self, name: &str) -> Option<&TaskGroup> {
        self.task_groups.iter().find(|group| group.name == name)
    }

    /// Whether the job is stopped.
    pub fn is_stopped(&self) -> bool {
        self.stop
    }

    /// Whether the job is only a template for periodic or dispatched children.
    pub fn is_parent(&self) -> bool {
        self.periodic.is_some() || self.is_parameterized()
    }

    /// Whether the job is a parameterized parent rather than a dispatched child.
    pub fn is_parameterized(&self) -> bool {
        self.parameterized_job.is_some() && !self.dispatched
    }
}

stead_sys::text_enum! {
    /// The scheduler that handles a job.
    #[derive(
        Debug, Clone, Copy, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize,
    )]
    #[serde(rename_all = "lowercase")]
    pub enum JobType {
        /// Runs until stopped.
        #[default]
        Service = "service",
        /// Runs to completion.
        Batch = "batch",
        /// Runs on every node until stopped.
        System = "system",
        /// Runs on every node to completion.
        Sysbatch = "sysbatch",
    }
    /// Returns the serialized name.
    pub fn as_str;
}

/// Status of a job, derived from its evaluations and allocations.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum JobStatus {
    /// No allocation has been placed yet.
    #[default]
    Pending,
    /// At least one allocation is running or should run.
    Running,
    /// All evaluations and allocations are terminal.
    Dead,
}

/// A job's `ui` block.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct JobUi {
    /// Markdown.
    pub description: String,
    /// Related links.
    #[serde(with = "go_json")]
    pub links: Vec<JobUiLink>,
}

/// A link in a job's `ui` block.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct JobUiLink {
    /// Link text.
    pub label: String,
    /// Link target.
    pub url: String,
}

/// A user-assigned tag on a job version.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct JobVersionTag {
    /// Tag name.
    pub name: String,
    /// Free-form description.
    pub description: String,
    /// Time at which the tag was applied.
    pub tagged_time: Timestamp,
}

/// Allocation counts of a job by state. Stored as a separate row.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct JobSummary {
    /// ID of the job.
    #[serde(rename = "JobID")]
    pub job_id: String,
    /// Namespace of the job.
    pub namespace: String,
    /// Counts by group name.
    pub summary: BTreeMap<String, GroupSummary>,
    /// Child job counts of a periodic or parameterized job.
    pub children: Option<ChildrenSummary>,
    /// Raft index at creation.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
}

/// Allocation counts of a group by state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct GroupSummary {
    /// Not placed yet.
    pub queued: i64,
    /// Finished successfully.
    pub complete: i64,
    /// Finished with a failure.
    pub failed: i64,
    /// Running.
    pub running: i64,
    /// Placed but not running yet.
    pub starting: i64,
    /// On a node that went down.
    pub lost: i64,
    /// On a disconnected node.
    pub unknown: i64,
}

/// Child job counts by state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ChildrenSummary {
    /// Not placed yet.
    pub pending: i64,
    /// Running.
    pub running: i64,
    /// Finished or stopped.
    pub dead: i64,
}

/// The source text and variables that a job version was submitted with.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct JobSubmission {
    /// The source text.
    pub source: String,
    /// `hcl2` or `json`.
    pub format: String,
    /// Values of simple variables.
    #[serde(with = "go_json")]
    pub variable_flags: BTreeMap<String, String>,
    /// Variable files and complex values, as HCL.
    pub variables: String,
    /// Namespace of the job.
    pub namespace: String,
    /// ID of the job.
    #[serde(rename = "JobID")]
    pub job_id: String,
    /// The job version that the submission created.
    pub version: u64,
    /// Raft index of the submission.
    pub job_modify_index: Index,
}

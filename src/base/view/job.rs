//! Jobs, and the responses to job operations.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;
use stead_model::AllocMetric;
use stead_model::job::{JobSummary, JobVersionTag};
use stead_model::plan::PlanAnnotations;
use stead_model::policy::{ParameterizedJobConfig, PeriodicConfig};

/// A full job.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[expect(clippy::struct_excessive_bools, reason = "mirrors the API's fields")]
pub struct Job {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    pub namespace: String,
    #[serde(rename = "Type")]
    pub kind: String,
    pub priority: i64,
    pub datacenters: Vec<String>,
    pub node_pool: String,
    pub status: String,
    pub stop: bool,
    pub job_modify_index: u64,
    pub stable: bool,
    pub dispatched: bool,
    pub version: i64,
    pub version_tag: Option<JobVersionTag>,
    pub periodic: Option<PeriodicConfig>,
    pub parameterized_job: Option<ParameterizedJobConfig>,
    pub task_groups: Vec<TaskGroup>,
    pub submit_time: i64,
    pub create_index: u64,
    #[serde(rename = "ParentID")]
    pub parent_id: String,
    pub meta: BTreeMap<String, String>,
}

/// A group in a job.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TaskGroup {
    pub name: String,
    pub tasks: Vec<Task>,
    pub count: i64,
    pub scaling: Option<CountLimits>,
    pub meta: BTreeMap<String, String>,
}

/// The bounds that a `scaling` block sets for a group's count.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CountLimits {
    pub min: i64,
    pub max: i64,
}

/// A task in a group.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Task {
    pub name: String,
    pub driver: String,
    pub config: Value,
    pub resources: stead_model::resources::Resources,
    pub actions: Vec<TaskAction>,
}

/// An `action` block of a task.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TaskAction {
    pub name: String,
    pub command: String,
    pub args: Vec<String>,
}

impl Job {
    /// Returns each action with its group and task, in the order of the job file.
    pub fn actions(&self) -> impl Iterator<Item = (&TaskGroup, &Task, &TaskAction)> {
        let tasks = self
            .task_groups
            .iter()
            .flat_map(|group| group.tasks.iter().map(move |task| (group, task)));
        tasks.flat_map(|(group, task)| task.actions.iter().map(move |action| (group, task, action)))
    }
}

/// A job in a list.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[expect(clippy::struct_excessive_bools, reason = "mirrors the API's fields")]
pub struct JobStub {
    #[serde(rename = "ID")]
    pub id: String,
    #[serde(rename = "ParentID")]
    pub parent_id: String,
    #[serde(rename = "Type")]
    pub kind: String,
    pub priority: i64,
    pub status: String,
    pub stop: bool,
    pub periodic: bool,
    pub parameterized_job: bool,
    pub job_summary: JobSummary,
    pub submit_time: i64,
    pub create_index: u64,
}

/// A job's versions, newest first.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct JobVersions {
    /// Undecoded, because `job history` and `job inspect` print them unchanged.
    pub versions: Vec<Value>,
    /// The diff of each version, if requested.
    pub diffs: Vec<Value>,
}

/// The top level of a job diff.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DiffHeader {
    /// `None`, `Added`, `Deleted` or `Edited`.
    #[serde(rename = "Type")]
    pub kind: String,
}

/// A named command that can be run in a task.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct JobAction {
    pub name: String,
    pub task_group_name: String,
    pub task_name: String,
}

/// The response to a write that may create an evaluation.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct WriteResult {
    /// Empty if no evaluation was created.
    #[serde(rename = "EvalID")]
    pub eval_id: String,
    pub warnings: String,
    /// Only set by a dispatch.
    #[serde(rename = "DispatchedJobID")]
    pub dispatched_job_id: String,
    /// Index of the last change to the job's specification.
    pub job_modify_index: u64,
    /// Index of this write.
    pub index: u64,
}

impl WriteResult {
    /// Whether the write left the job's specification as it was.
    pub fn is_unchanged(&self) -> bool {
        (1..self.index).contains(&self.job_modify_index)
    }
}

/// The result of a scheduler dry run.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct JobPlan {
    /// Undecoded, so that a diff in an unknown format does not fail the whole plan.
    pub diff: Value,
    pub annotations: PlanAnnotations,
    #[serde(rename = "FailedTGAllocs")]
    pub failed_tg_allocs: BTreeMap<String, AllocMetric>,
    pub job_modify_index: u64,
    pub next_periodic_launch: String,
    pub warnings: String,
}

/// The result of validating a job.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct JobValidation {
    pub validation_errors: Vec<String>,
    pub error: String,
    pub warnings: String,
}

/// The scaling status of a job's groups.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ScaleStatus {
    pub task_groups: BTreeMap<String, GroupScaleStatus>,
}

/// The scaling status of one group.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct GroupScaleStatus {
    pub events: Vec<ScalingEvent>,
}

/// One change, or attempted change, of a group's count.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ScalingEvent {
    pub count: Option<i64>,
    pub previous_count: i64,
    pub error: bool,
    pub message: String,
    #[serde(rename = "EvalID")]
    pub eval_id: String,
    pub time: i64,
}

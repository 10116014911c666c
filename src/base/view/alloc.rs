//! Allocations, their tasks, checks, files and resource usage.

use std::collections::BTreeMap;

use serde::Deserialize;
use stead_model::reason::EventReason;
use stead_model::{AllocMetric, AllocatedResources, fault, sleep};

use super::Job;
use crate::status::{ClientStatus, DesiredStatus, TaskStatus};

/// An allocation, either in full or as a list stub.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Allocation {
    #[serde(rename = "ID")]
    pub id: String,
    #[serde(rename = "EvalID")]
    pub eval_id: String,
    pub name: String,
    pub namespace: String,
    #[serde(rename = "NodeID")]
    pub node_id: String,
    pub node_name: String,
    #[serde(rename = "JobID")]
    pub job_id: String,
    pub job_type: String,
    pub task_group: String,
    /// Only in list stubs. Use [`Allocation::version`].
    pub job_version: Option<i64>,
    /// Only in full allocations.
    pub job: Job,
    pub allocated_resources: AllocatedResources,
    pub metrics: AllocMetric,
    pub desired_status: String,
    pub desired_description: String,
    pub client_status: String,
    pub client_description: String,
    pub task_states: BTreeMap<String, TaskState>,
    #[serde(rename = "DeploymentID")]
    pub deployment_id: String,
    pub deployment_status: AllocHealth,
    pub next_allocation: String,
    /// Only in full allocations.
    pub previous_allocation: String,
    #[serde(rename = "FollowupEvalID")]
    pub followup_eval_id: String,
    pub create_index: u64,
    pub create_time: i64,
    pub modify_time: i64,
}

impl Allocation {
    /// Returns the version of the job that the allocation runs.
    pub fn version(&self) -> i64 {
        self.job_version.unwrap_or(self.job.version)
    }

    /// Whether the allocation should run, and has not exited.
    pub fn is_active(&self) -> bool {
        self.desired_status() == DesiredStatus::Run && !self.has_exited()
    }

    /// Whether the status that the node reported is final.
    pub fn has_exited(&self) -> bool {
        matches!(
            self.client_status(),
            ClientStatus::Complete | ClientStatus::Failed | ClientStatus::Lost
        )
    }

    /// Returns the name without the job: `group[index]`.
    pub fn instance(&self) -> &str {
        let start = self.name.rfind(&format!(".{}[", self.task_group));
        start.map_or(&self.name, |start| &self.name[start + 1..])
    }

    /// Returns the client status, or the state of its containers if they do not run although the
    /// allocation does.
    pub fn shown_status(&self) -> &str {
        if self.is_sleeping() {
            return sleep::SLEEPING;
        }
        let summary = self.client_description.strip_prefix(stead_model::container::SUMMARY_PREFIX);
        summary.filter(|_| self.is_running()).unwrap_or(&self.client_status)
    }

    pub fn is_running(&self) -> bool {
        self.client_status() == ClientStatus::Running
    }

    /// Whether its tasks sleep, or are not yet ready after their sleep.
    pub fn is_sleeping(&self) -> bool {
        self.is_running() && self.client_description == sleep::DESCRIPTION
    }

    /// Whether the allocation belongs to `group`, and its task `task` accepts a command.
    pub fn runs(&self, group: &str, task: &str) -> bool {
        let is_up = self.task_states.get(task).is_some_and(TaskState::accepts_exec);
        is_up
            && self.task_group == group
            && matches!(self.client_status(), ClientStatus::Pending | ClientStatus::Running)
    }
}

/// An allocation's status within its deployment.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AllocHealth {
    /// `None` until the client has decided.
    pub healthy: Option<bool>,
    pub canary: bool,
}

/// The state and history of one task.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TaskState {
    pub state: String,
    pub failed: bool,
    pub restarts: u64,
    pub last_restart: String,
    pub started_at: String,
    pub finished_at: String,
    pub events: Vec<TaskEvent>,
}

impl TaskState {
    /// Whether the task has no process until its job gets a request.
    pub fn is_sleeping(&self) -> bool {
        let mut kinds = self.events.iter().map(|event| event.kind.as_str());
        let last = kinds.rfind(|kind| matches!(*kind, "Sleeping" | "Waking" | "Started"));
        self.state() == TaskStatus::Pending && last == Some("Sleeping")
    }

    /// Whether the task runs, or would wake for a command.
    pub fn accepts_exec(&self) -> bool {
        self.state() == TaskStatus::Running || self.is_sleeping()
    }

    /// Returns the state, or `sleeping`.
    pub fn shown_state(&self) -> &str {
        if self.is_sleeping() { sleep::SLEEPING } else { &self.state }
    }

    /// Returns the events that indicate a failure of the task itself.
    pub fn failures(&self) -> impl Iterator<Item = &TaskEvent> {
        // Later events were caused by the sibling's failure.
        let own = self.events.iter().take_while(|event| event.kind != "Sibling Task Failed");
        own.enumerate().filter_map(move |(position, event)| {
            let is_failure = match event.kind.as_str() {
                "Driver Failure"
                | "Setup Failure"
                | "Failed Validation"
                | "Failed Artifact Download"
                | "Failed Restoring Task"
                | "Alloc Unhealthy" => true,
                "Template" | "Secret" => matches!(event.reason(), Some(EventReason::Missing(_))),
                "Terminated" => fault::is_crash(&self.events, position, event.exit_code),
                "Restart Signaled" => event.is_from_health_check(),
                _ => false,
            };
            is_failure.then_some(event)
        })
    }
}

/// One entry in a task's history.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TaskEvent {
    #[serde(rename = "Type")]
    pub kind: String,
    pub time: i64,
    pub display_message: String,
    pub exit_code: i64,
    pub details: BTreeMap<String, String>,
}

impl fault::Event for TaskEvent {
    fn kind(&self) -> &str {
        &self.kind
    }

    fn detail(&self, key: &str) -> Option<&str> {
        self.details.get(key).map(String::as_str)
    }
}

impl TaskEvent {
    /// Parses the message.
    pub fn reason(&self) -> Option<EventReason<'_>> {
        EventReason::of(&self.display_message)
    }

    /// Returns whether the message names a health check as the cause of a restart.
    pub fn is_from_health_check(&self) -> bool {
        matches!(self.reason(), Some(EventReason::HealthCheck(_)))
    }
}

/// The latest result of a health check.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CheckResult {
    #[serde(rename = "ID")]
    pub id: String,
    pub check: String,
    pub group: String,
    pub task: String,
    pub service: String,
    pub status: String,
    pub status_code: i64,
    pub mode: String,
    pub output: String,
    /// Unix seconds.
    pub timestamp: i64,
}

/// An allocation's check results, by check ID.
pub type CheckResults = BTreeMap<String, CheckResult>;

/// Resource usage of an allocation and of each of its tasks.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AllocStats {
    pub resource_usage: ResourceUsage,
    pub tasks: BTreeMap<String, TaskStats>,
}

/// Resource usage of one task.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TaskStats {
    pub resource_usage: ResourceUsage,
}

/// A sample of CPU and memory usage.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ResourceUsage {
    pub cpu_stats: CpuStats,
    pub memory_stats: MemoryStats,
    pub device_stats: serde_json::Value,
}

/// CPU usage.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CpuStats {
    /// MHz. `None` if it was not measured.
    pub total_ticks: Option<f64>,
    pub percent: f64,
    pub throttled_periods: u64,
}

/// Memory usage in bytes.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct MemoryStats {
    #[serde(rename = "RSS")]
    pub rss: Option<u64>,
    pub cache: u64,
    pub usage: Option<u64>,
}

impl MemoryStats {
    /// Returns the total usage, or the RSS if the driver reports only that.
    pub fn used(&self) -> Option<u64> {
        self.usage.or(self.rss)
    }
}

/// A file in an allocation's directory.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct FileInfo {
    pub name: String,
    pub is_dir: bool,
    pub size: u64,
    pub file_mode: String,
    pub mod_time: String,
    pub content_type: String,
}

/// One frame of a log or file stream.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct StreamFrame {
    /// Base64. `None` in a heartbeat.
    pub data: Option<String>,
    /// Path of the file in the allocation's directory.
    pub file: String,
    /// Position in the file after `data`.
    pub offset: u64,
}

/// One message from the agent in an exec session.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct ExecFrame {
    pub stdout: ExecOutput,
    pub stderr: ExecOutput,
    pub exited: bool,
    pub result: ExecResult,
}

/// A chunk of an exec command's output.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct ExecOutput {
    /// Base64.
    pub data: Option<String>,
}

/// The result of an exec command.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct ExecResult {
    pub exit_code: i64,
}

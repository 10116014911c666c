//! The response of `/v1/jobs/health`: the evidence for a job's health.

use std::collections::BTreeMap;

use serde::Deserialize;
use stead_model::AllocMetric;
use stead_model::job::JobUiLink;
use stead_model::policy::PeriodicConfig;

use super::{Allocation, Deployment};

/// A job with the facts that decide its health. Times are Unix nanoseconds, or 0.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct JobReport {
    #[serde(rename = "ID")]
    pub id: String,
    pub namespace: String,
    #[serde(rename = "ParentID")]
    pub parent_id: String,
    #[serde(rename = "Type")]
    pub kind: String,
    pub status: String,
    pub stop: bool,
    pub version: i64,
    pub submit_time: i64,
    pub create_index: u64,
    /// Time of the last change to an allocation.
    pub change_time: i64,
    /// Sum of the groups' counts.
    pub desired: u64,
    /// The current allocations by client status. Replaced and stopped ones are not current.
    /// `sleeping` counts a part of those that are `running`.
    pub counts: BTreeMap<String, u64>,
    /// Number of current allocations that run an older version.
    pub outdated: u64,
    #[serde(rename = "NodeIDs")]
    pub node_ids: Vec<String>,
    /// One running allocation per group.
    #[serde(rename = "SampleAllocIDs")]
    pub sample_alloc_ids: Vec<String>,
    /// The services' tags that start with `traefik.http.routers.`.
    pub router_tags: Vec<String>,
    pub suspects: Vec<Suspect>,
    /// Only if it is active, has failed, or was rolled back.
    pub deployment: Option<Deployment>,
    /// The reason why the scheduler has set the job aside.
    pub set_aside: String,
    #[serde(rename = "FailedTGAllocs")]
    pub failed_tg_allocs: BTreeMap<String, AllocMetric>,
    /// The main task's image or command.
    pub image: String,
    pub description: String,
    pub links: Vec<JobUiLink>,
    pub periodic: Option<PeriodicConfig>,
    pub parameterized: bool,
    /// The newest children, newest first.
    pub runs: Vec<JobReport>,
    /// Number of children that have not finished.
    pub active_runs: u64,
    /// Time of the last periodic launch, whose run may have been garbage-collected.
    pub last_launch: i64,
}

impl JobReport {
    /// Returns the number of current allocations with this client status.
    pub fn count(&self, status: &str) -> u64 {
        self.counts.get(status).copied().unwrap_or_default()
    }

    /// Whether the job is only a template for periodic or dispatched runs.
    pub fn is_parent(&self) -> bool {
        self.periodic.is_some() || self.parameterized
    }

    /// Whether the job runs to completion.
    pub fn is_batch(&self) -> bool {
        matches!(self.kind.as_str(), "batch" | "sysbatch")
    }

    /// Whether the job runs on every matching node.
    pub fn is_system(&self) -> bool {
        matches!(self.kind.as_str(), "system" | "sysbatch")
    }
}

/// An allocation that may explain a problem.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Suspect {
    /// False if the allocation was replaced or stopped.
    pub current: bool,
    /// Names of its services that have a failing check.
    pub failing_services: Vec<String>,
    /// Time at which it will be replaced.
    pub reschedule_time: i64,
    pub alloc: Allocation,
}

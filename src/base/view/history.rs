//! Usage history of a node, an allocation or a job.

use serde::Deserialize;

/// One value per step, oldest first. `None` is a step without a sample.
pub type Points = Vec<Option<f64>>;

/// The response of a `stats/history` or `stats/summary` route.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct UsageHistory {
    /// Whether recording is turned off on the node.
    pub disabled: bool,
    /// Start of the first step, in Unix seconds.
    pub start: i64,
    /// Length of a step, in seconds.
    pub step: i64,
    /// Number of steps.
    pub count: usize,
    pub series: Vec<UsageSeries>,
}

/// The usage of a node, a task, a group's network or a whole job. Unmeasured lists are empty.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct UsageSeries {
    /// Empty for the node.
    pub namespace: String,
    #[serde(rename = "JobID")]
    pub job_id: String,
    pub task_group: String,
    /// Empty for a network that the group's tasks share.
    pub task: String,
    /// Whether the task uses the node's network, so that it has no traffic figures of its own.
    pub host_network: bool,
    /// MHz.
    #[serde(rename = "CPU")]
    pub cpu: Points,
    /// Bytes.
    pub memory: Points,
    /// Bytes per second, as are the next three.
    pub disk_read: Points,
    pub disk_write: Points,
    pub network_in: Points,
    pub network_out: Points,
    /// Used bytes of the data directory's file system.
    pub disk_used: Points,
    pub latest: UsageFigures,
    /// The highest samples. Points are averages, so they can all be lower.
    pub peak: UsageFigures,
    /// A node's capacity, or a task's reserved CPU and its memory limit.
    pub limit: UsageFigures,
}

/// One value for each list of a [`UsageSeries`].
#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct UsageFigures {
    #[serde(rename = "CPU")]
    pub cpu: Option<f64>,
    pub memory: Option<f64>,
    pub disk_read: Option<f64>,
    pub disk_write: Option<f64>,
    pub network_in: Option<f64>,
    pub network_out: Option<f64>,
    pub disk_used: Option<f64>,
}

//! Requests and responses of `/v1/failovers`. The agent also encodes these types.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

/// The body of `PUT /v1/failovers`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags of a command")]
pub struct FailoverRequest {
    /// Namespace of the job. Empty for `default`.
    pub namespace: String,
    /// ID of the job or the project.
    pub job: String,
    /// Name or ID prefix of the node that the job leaves. Optional if only one is possible.
    pub from: String,
    /// Whether the writes since the last copy may be lost. Otherwise, such a failover is refused.
    pub accept_loss: bool,
    /// Whether the last copy is used as it is, although the source is not down.
    pub from_copy: bool,
    /// Whether the failover is only planned.
    pub dry_run: bool,
}

/// A start of jobs from their standby copy. An item of `GET /v1/failovers`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[expect(clippy::struct_excessive_bools, reason = "independent properties")]
pub struct Failover {
    /// Empty for a dry run.
    #[serde(rename = "ID")]
    pub id: String,
    /// One of the constants of [`Move`](crate::Move), or [`Self::NO_COPY`].
    pub status: String,
    /// Namespace of the job that requests the copy.
    pub namespace: String,
    /// IDs of the jobs.
    pub jobs: Vec<String>,
    /// Names of the volumes, and the host paths.
    pub volumes: Vec<String>,
    /// Name of the node that the jobs leave.
    pub from: String,
    /// ID of that node.
    #[serde(rename = "FromID")]
    pub from_id: String,
    /// Name of the node that the jobs start on.
    pub to: String,
    /// Whether the leader started it without a command.
    pub automatic: bool,
    /// Whether the source sends its last changes, so that no write is lost.
    pub lossless: bool,
    /// Age of the copy, which bounds the lost time. 0 if no write is lost.
    pub lost_millis: u64,
    /// Whether that age depends on wall clocks, because the hosts have rebooted since the copy.
    pub estimated: bool,
    /// Time of the request, in Unix seconds.
    pub started: i64,
    /// The current step. After the result, the cleanup that is still pending.
    pub phase: String,
    /// The cause of a failure.
    pub error: String,
    /// Facts that need the operator's attention.
    pub warnings: Vec<String>,
}

impl Failover {
    /// Status of a dry run for a job whose node is lost, and that has no usable copy. `to` is then a
    /// node that could receive a backup.
    pub const NO_COPY: &str = "no-copy";
}

//! Requests and responses of `/v1/moves`. The agent also encodes these types.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

/// The body of `PUT /v1/moves`. Without a job and a volume, it selects the next data on `from`, and
/// the response is `null` if none is left.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags of a command")]
pub struct MoveRequest {
    /// Namespace of the job or the volume. Empty for `default`.
    pub namespace: String,
    /// ID of the job to move.
    pub job: String,
    /// Name, ID or short ID of the volume to move.
    pub volume: String,
    /// Name or ID prefix of the source node. Optional if only one node has the job or the volume.
    pub from: String,
    /// Name or ID prefix of the destination. Optional without a job and a volume.
    pub to: String,
    /// Whether the source's copy is kept after the jobs are healthy.
    pub keep: bool,
    /// Whether the content of static volumes and host paths on the destination is replaced.
    pub overwrite: bool,
    /// Whether the move is only planned.
    pub dry_run: bool,
}

/// A move of data and of the jobs that use it. An item of `GET /v1/moves`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Move {
    /// Empty for a dry run.
    #[serde(rename = "ID")]
    pub id: String,
    /// One of the constants of this type.
    pub status: String,
    /// Name of the source node.
    pub from: String,
    /// Name of the destination node.
    pub to: String,
    /// Names of the volumes, and the host paths.
    pub volumes: Vec<String>,
    /// IDs of the jobs.
    pub jobs: Vec<String>,
    /// The current step. After a failure, the cleanup that is still pending.
    pub phase: String,
    /// Bytes of this step that are done.
    pub done_bytes: u64,
    /// Bytes of this step, or 0 if unknown.
    pub total_bytes: u64,
    /// Time of the request, in Unix seconds.
    pub started: i64,
    /// Bytes that were sent in all passes.
    pub sent_bytes: u64,
    /// Bytes that were sent while the jobs were stopped.
    pub final_bytes: u64,
    /// Duration of the first, full pass.
    pub copy_millis: u64,
    /// Time from the stop of the jobs until their tasks ran again, or 0 if unknown.
    pub downtime_millis: u64,
    /// Paths of the old copies on the source that `PUT /v1/moves/discard` deletes.
    pub kept: Vec<String>,
    /// The cause of a failure.
    pub error: String,
    /// Facts that need the operator's attention.
    pub warnings: Vec<String>,
}

impl Move {
    /// Status of a dry run.
    pub const PLANNED: &str = "planned";
    /// Status of a move that has no result yet.
    pub const RUNNING: &str = "running";
    /// Status of a move whose jobs are healthy on the destination.
    pub const SUCCEEDED: &str = "succeeded";
    /// Status of a move whose data is on the destination, where a job is not healthy.
    pub const UNHEALTHY: &str = "unhealthy";
    /// Status of a move that left the data on the source after an error.
    pub const FAILED: &str = "failed";
    /// Status of a move that left the data on the source on request.
    pub const CANCELLED: &str = "cancelled";
}

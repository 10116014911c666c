//! Requests and responses of `/v1/backup/*`. The agent also encodes these types. Times are Unix
//! seconds, or 0 for none.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::status::BackupItemStatus;

/// The settings of backups, without secrets. The response of `GET /v1/backup/config`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct BackupConfig {
    /// URL of the repository.
    pub target: String,
    /// Cron expression of backups, or `off`.
    pub schedule: String,
    /// Cron expression of checks, or `off`.
    pub check_schedule: String,
    /// Cron expression of prunes, or `off`.
    pub prune_schedule: String,
    /// IANA time zone of the schedules and the retention.
    pub time_zone: String,
    /// Number of newest backups to keep.
    pub keep_last: u32,
    /// Number of days of which the last backup is kept.
    pub keep_daily: u32,
    /// Number of weeks of which the last backup is kept.
    pub keep_weekly: u32,
    /// Number of months of which the last backup is kept.
    pub keep_monthly: u32,
    /// Percentage of the data that a scheduled check reads.
    pub check_percent: u32,
    /// Memory limit of the worker process, in MiB.
    #[serde(rename = "MemoryMB")]
    pub memory_mb: u32,
}

impl BackupConfig {
    /// Returns the retention, as in `last 3, 7 daily, 4 weekly, 6 monthly`.
    pub fn retention(&self) -> String {
        let Self { keep_last, keep_daily, keep_weekly, keep_monthly, .. } = self;
        format!(
            "last {keep_last}, {keep_daily} daily, {keep_weekly} weekly, {keep_monthly} monthly"
        )
    }
}

/// The body of `PUT /v1/backup/config`. An absent field keeps its value. The fields are those of
/// [`BackupConfig`].
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct BackupConfigRequest {
    /// A serialized `stead_backup::target::Target`, with its credentials. Required at first.
    pub target: Option<Value>,
    /// The recovery key of an existing repository. By default, the current key or a new one.
    pub key: Option<String>,
    /// Cron expression of backups, or `off`.
    pub schedule: Option<String>,
    /// Cron expression of checks, or `off`.
    pub check_schedule: Option<String>,
    /// Cron expression of prunes, or `off`.
    pub prune_schedule: Option<String>,
    /// IANA time zone. At first, the leader's by default.
    pub time_zone: Option<String>,
    /// Number of newest backups to keep.
    pub keep_last: Option<u32>,
    /// Number of daily backups to keep.
    pub keep_daily: Option<u32>,
    /// Number of weekly backups to keep.
    pub keep_weekly: Option<u32>,
    /// Number of monthly backups to keep.
    pub keep_monthly: Option<u32>,
    /// Percentage of the data that a scheduled check reads.
    pub check_percent: Option<u32>,
    /// Memory limit of the worker process, in MiB.
    #[serde(rename = "MemoryMB")]
    pub memory_mb: Option<u32>,
    /// Whether a new target waits for the schedule instead of getting a backup at once.
    pub skip_first_backup: bool,
}

stead_sys::redacted_debug!(BackupConfigRequest);

/// The response of `PUT /v1/backup/config`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct BackupConfigured {
    /// The settings now in effect.
    pub config: BackupConfig,
    /// The recovery key, if the request had a target.
    pub key: String,
    /// Whether a repository was created, rather than adopted or kept.
    pub created: bool,
    /// Risks that the operator should know.
    pub warnings: Vec<String>,
    /// ID of the first backup, if one was started.
    #[serde(rename = "OperationID")]
    pub operation_id: String,
    /// The next scheduled backup.
    pub next_run: i64,
}

stead_sys::redacted_debug!(BackupConfigured, config);

/// The response of `GET /v1/backup/key`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct BackupKey {
    /// The recovery key, which is the repository's password.
    pub key: String,
}

stead_sys::redacted_debug!(BackupKey);

/// The response of `GET /v1/backup/status`. It does not access the target.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct BackupStatus {
    /// Whether backups are set up. If not, only `history` has a value.
    pub configured: bool,
    /// The settings.
    pub config: BackupConfig,
    /// The next backup, which may be a retry.
    pub next_run: i64,
    /// The next check.
    pub next_check: i64,
    /// The next prune.
    pub next_prune: i64,
    /// Whether a scheduled backup has not succeeded long after it was due.
    pub overdue: bool,
    /// The operation in progress.
    pub running: Option<BackupOperation>,
    /// The newest complete backup.
    pub last_success: Option<BackupOperation>,
    /// The newest backup that ended, whatever its result.
    pub last_run: Option<BackupOperation>,
    /// The newest check that ended.
    pub last_check: Option<BackupOperation>,
    /// The items of the newest backup that wrote a manifest, saved or not.
    pub items: Vec<BackupItem>,
    /// Risks that the operator should know.
    pub warnings: Vec<String>,
    /// The operations that ended, newest first.
    pub history: Vec<BackupOperation>,
}

/// A backup, check, prune or restore. The response of `PUT /v1/backup/{run,check,cancel}`, and of
/// `GET /v1/backup/operation?id=`, which without `id` returns the running or else the newest one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct BackupOperation {
    /// Its ID. A backup has the ID of the operation that created it.
    #[serde(rename = "ID")]
    pub id: String,
    /// `backup`, `check`, `prune` or `restore`.
    pub kind: String,
    /// Whether the schedule started it.
    pub scheduled: bool,
    /// [`Self::RUNNING`], [`Self::SUCCEEDED`], [`Self::PARTIAL`], [`Self::FAILED`] or
    /// [`Self::CANCELLED`].
    pub status: String,
    /// Time of the start.
    pub started: i64,
    /// Time of the end.
    pub finished: i64,
    /// The current step, or the step that failed.
    pub phase: String,
    /// Progress of the step, in bytes.
    pub done_bytes: u64,
    /// Size of the step in bytes, or 0 if it is unknown.
    pub total_bytes: u64,
    /// Size of the data that was saved or restored.
    pub size_bytes: u64,
    /// Growth of the repository by a backup.
    pub added_bytes: u64,
    /// The result, in one sentence.
    pub summary: String,
    /// The cause of `failed` or `partial`.
    pub error: String,
    /// Its fix.
    pub hint: String,
    /// Faults that did not change the result.
    pub warnings: Vec<String>,
}

impl BackupOperation {
    /// The operation has not ended.
    pub const RUNNING: &str = "running";
    /// The operation is complete.
    pub const SUCCEEDED: &str = "succeeded";
    /// The backup lacks some items. The others can be restored.
    pub const PARTIAL: &str = "partial";
    /// The operation failed or was interrupted.
    pub const FAILED: &str = "failed";
    /// An operator cancelled the operation.
    pub const CANCELLED: &str = "cancelled";

    /// Returns whether the operation has not ended.
    pub fn is_running(&self) -> bool {
        self.status == Self::RUNNING
    }

    /// Returns whether the operation is complete.
    pub fn succeeded(&self) -> bool {
        self.status == Self::SUCCEEDED
    }
}

/// A backup in the repository. `GET /v1/backup/list` returns them newest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Backup {
    /// Its ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Time of the start.
    pub time: i64,
    /// Whether no item failed.
    pub complete: bool,
    /// Size of the saved items.
    pub size_bytes: u64,
    /// Growth of the repository.
    pub added_bytes: u64,
    /// The items, saved or not.
    pub items: Vec<BackupItem>,
}

/// A part of a backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct BackupItem {
    /// `state`, `jobs`, `node`, `volume` or `dump`.
    pub kind: String,
    /// Name of the volume or dump, or the host path of a bind mount.
    pub name: String,
    /// Namespace of a dynamic or named volume, or of a dump.
    pub namespace: String,
    /// Name of the node.
    pub node_name: String,
    /// IDs of the jobs that use it.
    pub jobs: Vec<String>,
    /// `saved`, `skipped` or `failed`.
    pub status: String,
    /// The reason for `skipped` or `failed`, or a warning.
    pub reason: String,
    /// The way in which a consistent copy was taken.
    pub method: String,
    /// Size of the data.
    pub size_bytes: u64,
    /// ID of the restic snapshot.
    pub snapshot: String,
}

impl BackupItem {
    /// Returns whether the backup holds the item.
    pub fn is_saved(&self) -> bool {
        self.status() == BackupItemStatus::Saved
    }
}

/// The body of `PUT /v1/backup/check`. It may be empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct BackupCheckRequest {
    /// Percentage of the data to read. By default, that of the settings.
    pub percent: Option<u32>,
}

/// The body of `PUT /v1/backup/prune`. It may be empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct BackupPruneRequest {
    /// Whether only the plan is returned.
    pub dry_run: bool,
}

/// The response of `PUT /v1/backup/prune`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct BackupPrune {
    /// The backups that are kept, without items. Only for a dry run.
    pub keep: Vec<Backup>,
    /// The backups that are removed, without items. Only for a dry run.
    pub remove: Vec<Backup>,
    /// The operation, unless this is a dry run.
    pub operation: Option<BackupOperation>,
}

/// The body of `PUT /v1/backup/restore`. Either `volume` or `job` is required.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RestoreRequest {
    /// The name of a volume or dump, as in [`BackupItem::name`].
    pub volume: String,
    /// The ID of a job, whose definition and volumes are restored.
    pub job: String,
    /// Their namespace. `default` if empty.
    pub namespace: String,
    /// Name of the node, if several have the volume.
    pub node: String,
    /// ID of the backup, or a prefix. By default, the newest that has the data.
    #[serde(rename = "BackupID")]
    pub backup_id: String,
    /// Selects the newest backup that started at or before this time.
    pub time: i64,
    /// Whether the data is restored into new volumes, and no job is changed.
    pub beside: bool,
    /// Whether only the plan is returned.
    pub dry_run: bool,
}

/// The response of `PUT /v1/backup/restore`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RestorePlan {
    /// The selected backup.
    #[serde(rename = "BackupID")]
    pub backup_id: String,
    /// Its time.
    pub backup_time: i64,
    /// The data that is restored.
    pub volumes: Vec<RestoredVolume>,
    /// The jobs that are stopped and started again, as `namespace/id`.
    pub stop_jobs: Vec<String>,
    /// The job whose definition is restored, as `namespace/id`, or empty.
    pub job: String,
    /// Facts that the operator should know before confirming.
    pub warnings: Vec<String>,
    /// The operation, unless this is a dry run.
    pub operation: Option<BackupOperation>,
}

/// One volume or dump of a [`RestorePlan`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RestoredVolume {
    /// Its name in the backup.
    pub name: String,
    /// Name of the node.
    pub node_name: String,
    /// Size of the data.
    pub size_bytes: u64,
    /// The name of the new volume, or empty if the original is replaced.
    pub new_name: String,
}

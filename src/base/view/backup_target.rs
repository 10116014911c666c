//! The state of each target of backups.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

use crate::{BackupConfig, BackupOperation, BackupStatus};

/// The full response of `GET /v1/backup/status`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct BackupOverview {
    /// The state of all targets together, or of the one that the request names.
    #[serde(flatten)]
    pub status: BackupStatus,
    /// The targets, starting with the first.
    pub targets: Vec<BackupTarget>,
}

/// A repository that receives each backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct BackupTarget {
    /// `main` for the first target.
    pub name: String,
    /// Its URL and retention, and the shared settings.
    pub config: BackupConfig,
    /// Whether the stored credentials cannot delete.
    pub append_only: bool,
    /// `healthy`, `no backup yet`, `backup failed`, `incomplete`, `check failed`, [`Self::FULL`] or
    /// [`Self::DAMAGED`].
    pub health: String,
    /// The newest complete backup to this target.
    pub last_success: Option<BackupOperation>,
}

impl BackupTarget {
    /// The last backup and the last check succeeded.
    pub const HEALTHY: &str = "healthy";
    /// The target needs a prune.
    pub const FULL: &str = "full";
    /// The target needs a repair.
    pub const DAMAGED: &str = "damaged";
}

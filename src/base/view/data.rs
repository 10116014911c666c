//! Responses of `/v1/data/*`. Times are Unix seconds. In the name or path of a file, `%`, control
//! characters and bytes that are not UTF-8 are written as `%XX`.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

/// The response of `GET /v1/data/volumes?job=`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct JobData {
    pub volumes: Vec<DataVolume>,
    /// The nodes that could not be read.
    pub node_errors: Vec<String>,
    /// The backup targets that could not be read.
    pub target_errors: Vec<String>,
}

/// A volume, the source of a bind mount, or a dump.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DataVolume {
    /// `volume` or `dump`.
    pub kind: String,
    pub name: String,
    /// Empty for a bind mount or a static volume.
    pub namespace: String,
    /// Distinguishes a node's volumes of the same name. Empty for a bind mount or a dump.
    pub key: String,
    pub node_name: String,
    /// The size of the current data, if it can be browsed.
    pub size: Option<DataSize>,
    /// The reason why backups omit it.
    pub reason: String,
    /// The newest good copy.
    pub last_backup: Option<DataCopy>,
    /// Whether the caller may read its files.
    pub may_read: bool,
}

/// The total size of the files in a volume.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DataSize {
    pub bytes: u64,
    /// Whether the count stopped early, so that `bytes` is a lower bound.
    pub is_partial: bool,
}

/// A volume in one backup.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DataCopy {
    pub target: String,
    #[serde(rename = "BackupID")]
    pub backup_id: String,
    pub time: i64,
    pub node_name: String,
    pub size_bytes: u64,
    /// The reason why it is not a good copy.
    pub fault: String,
}

/// The response of `GET /v1/data/backups`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DataCopies {
    /// Newest first.
    pub copies: Vec<DataCopy>,
    pub target_errors: Vec<String>,
}

/// The response of `GET /v1/data/files`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DataListing {
    /// The requested path itself, without its name.
    pub own: DataFile,
    /// One page of a directory, sorted by name.
    pub files: Vec<DataFile>,
    /// The value of `?after=` for the next page. Empty on the last one.
    pub next: String,
    /// The backup that was read.
    pub copy: Option<DataCopy>,
}

/// An entry of a directory.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DataFile {
    pub name: String,
    /// `file`, `dir`, `symlink`, `special`, `mount`, or `lost` after the repair of a backup.
    pub kind: String,
    pub size: u64,
    pub modified: i64,
}

//! Arguments and results of repository operations.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// Identity of a new snapshot. The latest snapshot with the same host and path is its parent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Label {
    /// Host name that restic shows.
    pub host: String,
    /// Absolute path of the directory or file in the snapshot.
    pub path: String,
    /// Tags. restic cannot select a tag that has a comma.
    pub tags: Vec<String>,
}

/// Data to save. The paths must not contain a symlink. Those below a directory are not followed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Source {
    /// A directory tree.
    Directory {
        /// The directory to read.
        dir: PathBuf,
        /// Patterns for [`Excludes`](crate::Excludes).
        excludes: Vec<String>,
        /// Set if `dir` is a copy. Without it, every file of a new copy is read.
        origin: Option<Origin>,
    },
    /// A regular file, with its attributes.
    File(PathBuf),
}

/// The live directory of which a source is a copy with the same modification times.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// The live directory, whose inode numbers and change times identify unchanged files.
    pub dir: PathBuf,
    /// A time before the copy began, in Unix nanoseconds.
    pub copied_at: i64,
}

/// Progress of an operation, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// Bytes processed.
    pub done: u64,
    /// Estimate of the total, never less than `done`.
    pub total: u64,
}

/// A snapshot in the repository.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// 64 hexadecimal digits.
    pub id: String,
    /// Start time, in Unix nanoseconds.
    pub time: i64,
    /// Host name.
    pub host: String,
    /// Tags, sorted.
    pub tags: Vec<String>,
    /// Saved paths.
    pub paths: Vec<String>,
    /// Total size of the files.
    pub bytes: u64,
    /// Bytes that the snapshot added to the target.
    pub added_bytes: u64,
}

/// The snapshots of a repository.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listing {
    /// Readable snapshots, oldest first.
    pub snapshots: Vec<Snapshot>,
    /// IDs of snapshots that fail verification.
    pub damaged: Vec<String>,
}

/// Result of saving a snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Saved {
    /// The snapshot's ID.
    pub snapshot: String,
    /// Number of entries that are not directories.
    pub files: u64,
    /// Total size of the files.
    pub bytes: u64,
    /// Bytes added to the target.
    pub added_bytes: u64,
    /// Number of files that were read because they are new or changed.
    pub read_files: u64,
    /// A file that changed while it was read, and attributes that cannot be stored.
    pub warnings: Vec<String>,
}

/// Result of a restore.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restored {
    /// Number of entries that are not directories.
    pub files: u64,
    /// Total size of the files.
    pub bytes: u64,
    /// Owners and attributes that the destination does not support.
    pub warnings: Vec<String>,
}

/// Result of a restore that omits damaged entries.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Salvaged {
    /// The intact entries.
    pub restored: Restored,
    /// Relative paths of the omitted files and directories, sorted. At most 1,000.
    pub damaged: Vec<String>,
    /// Number of omitted files and directories.
    pub damaged_count: u64,
}

/// An entry of a directory in a snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct FileEntry {
    /// Last component of the path.
    pub name: String,
    /// `file`, `dir`, `symlink`, `special`, or `lost` if a repair has removed its content.
    pub kind: String,
    /// Size of a file, in bytes.
    pub size: u64,
    /// Modification time, in Unix seconds.
    pub mtime: i64,
    /// Numeric owner.
    #[serde(rename = "UID")]
    pub uid: u32,
    /// Numeric group.
    #[serde(rename = "GID")]
    pub gid: u32,
    /// Permission bits.
    pub mode: u32,
}

/// Numbers of the repository's files that a repair has changed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repaired {
    /// Damaged or missing packs.
    pub packs: usize,
    /// Damaged index files.
    pub index_files: usize,
    /// Packs that were added to the index. Interrupted backups and prunes leave some too.
    pub unlisted_packs: usize,
    /// Replaced or deleted snapshots.
    pub snapshots: usize,
}

/// Options of a prune.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prune {
    /// Only report.
    pub dry_run: bool,
    /// Time between marking a pack as unused and deleting it. It protects concurrent backups, as
    /// the repository has no locks. With 0, the caller must ensure that no backup is running.
    pub grace_seconds: u32,
}

impl Default for Prune {
    fn default() -> Self {
        Self { dry_run: false, grace_seconds: 23 * 3600 }
    }
}

/// Result of a prune.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pruned {
    /// Bytes deleted from the target.
    pub freed_bytes: u64,
    /// Bytes that a prune deletes after the grace period.
    pub pending_bytes: u64,
    /// Bytes that snapshots use.
    pub used_bytes: u64,
}

/// Result of a check that found no damage.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checked {
    /// Number of snapshots.
    pub snapshots: u64,
    /// Bytes of pack data that were downloaded and verified.
    pub read_bytes: u64,
    /// Size of all packs.
    pub total_bytes: u64,
}

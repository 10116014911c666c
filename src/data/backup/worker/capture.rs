//! Arguments and results of a capture, which saves volumes as they are at one instant.
//!
//! 1. [`begin_capture`](crate::Session::begin_capture) uploads the content while the tasks run.
//! 2. [`stage_capture`](crate::Session::stage_capture) runs while they are paused, and keeps the
//!    changes since then on the local disk.
//! 3. [`finish_capture`](crate::Session::finish_capture) uploads those, and writes the snapshots.
//!
//! No snapshot exists before the last step.

use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Label, Saved};
use crate::local::nested::ZFS_SNAPSHOTS;

/// A directory or regular file to capture.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Volume {
    /// Identity of its snapshot.
    pub label: Label,
    /// Its path, without symlinks.
    pub path: PathBuf,
    /// Whether it is a regular file.
    pub is_file: bool,
    /// Whether no task writes it. Its change times are then trusted on every disk.
    pub is_read_only: bool,
    /// Relative paths to leave out.
    pub excluded: Vec<String>,
    /// An empty directory for the changes, preferably on the same file system. The caller removes
    /// it, after [`fs_snapshot::remove`](crate::local::fs_snapshot::remove).
    pub work_dir: PathBuf,
    /// The volume fails before the pause if all its files must be read, and that takes longer.
    pub max_pause: Duration,
}

/// The way in which the changes were kept during the pause.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Method {
    /// A btrfs or ZFS snapshot.
    Snapshot,
    /// Reflinks of the large files, and a copy of the other chunks.
    Reflinks,
    /// A copy of the chunks that the repository lacked.
    Copy,
}

/// The result for one volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Captured {
    /// The snapshot. A file counts as read once for each pass that read it.
    pub saved: Saved,
    /// The way in which the changes were kept.
    pub method: Method,
    /// Size of the copied chunks.
    pub staged_bytes: u64,
    /// The first mount points within the volume, which were left out.
    pub mounts: Vec<String>,
    /// Describes a file that kept changing during the pause.
    pub unstable: Option<String>,
}

impl Captured {
    /// Returns the reason why the snapshot is not the whole volume at one instant, if it is not.
    pub fn defect(&self) -> Option<String> {
        let is_data = |path: &&String| path.split('/').all(|name| name != ZFS_SNAPSHOTS);
        if let Some(path) = self.mounts.iter().find(is_data) {
            return Some(format!(
                "`{path}` was mounted during the backup; hint: run `stead backup run`"
            ));
        }
        let cause = self.unstable.as_ref()?;
        Some(format!(
            "{cause}, by a process that a backup cannot pause; hint: exclude the file, or allow \
             that with the job's meta `stead_backup = \"live\"`"
        ))
    }
}

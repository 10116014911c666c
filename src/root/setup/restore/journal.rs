//! The progress of a restore, in the data directory, from which a repeated command continues.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use stead_backup::feature::RestoredState;
use stead_sys::fs::write_atomic;
use stead_view::TrashEntry;

use crate::agent::recovery::JOURNAL;

/// Name of the journal from the commit until the service has started.
const COMMITTED: &str = "restore-committed.json";

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
#[expect(clippy::struct_excessive_bools, reason = "independent properties")]
pub(crate) struct Journal {
    /// ID of the backup.
    pub backup: String,
    /// Name of the node.
    pub node: String,
    /// Whether the host joins a running cluster.
    pub is_joining: bool,
    /// Whether the original cluster still runs.
    pub is_drill: bool,
    /// End of the names of the directories that hold replaced data.
    pub suffix: String,
    /// Paths whose existing data stays in use.
    pub untouched: BTreeSet<PathBuf>,
    /// Whether the host's own data has been moved aside.
    pub is_cleared: bool,
    /// New paths of the host's own data that is not in the trash.
    pub replaced: BTreeSet<PathBuf>,
    /// Paths that have been restored.
    pub completed: BTreeSet<PathBuf>,
    /// The host's own data in the trash.
    pub trashed: Vec<TrashEntry>,
    /// Describes the damaged files of each completed path.
    pub damage: BTreeMap<PathBuf, String>,
    /// The completed paths of which nothing was readable.
    pub lost: BTreeSet<PathBuf>,
    pub state: Option<RestoredState>,
}

impl Journal {
    /// Returns the journal of a restore that was interrupted before its commit.
    pub(crate) fn interrupted(data_dir: &Path) -> anyhow::Result<Option<Self>> {
        Self::read(&data_dir.join(JOURNAL))
    }

    /// Returns the journal of a restore that has only the service left to start.
    pub(crate) fn committed(data_dir: &Path) -> anyhow::Result<Option<Self>> {
        Self::read(&data_dir.join(COMMITTED))
    }

    fn read(path: &Path) -> anyhow::Result<Option<Self>> {
        let journal = match fs::read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            bytes => bytes.and_then(|bytes| Ok(stead_sys::json::from_slice(&bytes)?)),
        };
        journal.map(Some).with_context(|| format!("failed to read {}", path.display()))
    }

    pub(super) fn save(&self, data_dir: &Path) -> anyhow::Result<()> {
        let path = data_dir.join(JOURNAL);
        write_atomic(&path, &serde_json::to_vec_pretty(self)?, 0o600)
            .with_context(|| format!("failed to write {}", path.display()))
    }

    pub(super) fn commit(data_dir: &Path) -> anyhow::Result<()> {
        fs::rename(data_dir.join(JOURNAL), data_dir.join(COMMITTED))
            .and_then(|()| File::open(data_dir)?.sync_all())
            .context("failed to complete the restore")
    }

    /// Removes the journal of a committed restore.
    pub(crate) fn remove(data_dir: &Path) -> anyhow::Result<()> {
        fs::remove_file(data_dir.join(COMMITTED)).context("failed to remove the restore's journal")
    }
}

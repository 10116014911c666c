//! Puts the data that a restore replaces into the node's trash. Data stays beside its path if the
//! trash cannot take it, or if the host runs no client, and so has no trash.

use std::fs;
use std::path::{Path, PathBuf};

use stead_backup::local::vacate;

use super::{Restore, aside};

impl Restore {
    pub(super) fn state_dir(&self) -> Option<PathBuf> {
        self.config.client.as_ref().map(|client| client.node.state_dir.clone())
    }

    /// Removes the host's own data from the path of a volume. Mounts within it keep theirs.
    pub(super) fn vacate(&mut self, path: &Path, suffix: &str) -> anyhow::Result<()> {
        if !aside::has_data(path) {
            return Ok(());
        }
        if !aside::mounts_below(path).is_empty() || !self.trash(path) {
            self.journal.replaced.extend(aside::move_path(path, suffix)?);
        }
        self.save()
    }

    /// Moves the data that was set aside into the trash.
    pub(super) fn trash_replaced(&mut self) -> anyhow::Result<()> {
        for path in self.journal.replaced.clone() {
            if !path.is_symlink() && self.trash(&path) {
                self.journal.replaced.remove(&path);
                self.save()?;
            }
        }
        Ok(())
    }

    /// Returns whether the trash has taken the data.
    fn trash(&mut self, path: &Path) -> bool {
        let Some(state_dir) = self.state_dir() else { return false };
        let cause = format!("rebuild from backup {}", self.journal.backup);
        let Ok(entries) = vacate::into_trash(&state_dir, path, &path.to_string_lossy(), &cause)
        else {
            return false;
        };
        self.journal.trashed.extend(entries);
        // An empty file or directory remains. A mount point cannot be removed.
        drop(if path.is_dir() { fs::remove_dir(path) } else { fs::remove_file(path) });
        true
    }
}

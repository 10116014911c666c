//! Puts a downloaded volume at its path. The download goes into a new directory on the same file
//! system, which is then renamed.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use stead_sys::{clock, remove_tree};

use super::aside::{self, DOWNLOAD};
use super::{Restore, create_dir, sync};

/// The destination of one volume.
#[derive(Debug)]
pub(crate) struct Download {
    /// The directory that receives the data. It does not exist yet.
    pub dir: PathBuf,
    path: PathBuf,
}

impl Restore {
    /// Prepares the download for `path`, and removes that of an interrupted command.
    pub(crate) fn begin_download(&mut self, path: &Path) -> anyhow::Result<Download> {
        // A task may have replaced a directory of an enclosing volume with a symlink.
        let is_restored = |dir: &Path| self.journal.completed.iter().any(|it| dir.starts_with(it));
        let mut inner = path.ancestors().filter(|dir| dir.parent().is_some_and(is_restored));
        ensure!(
            !inner.any(Path::is_symlink),
            "failed to restore {}: the path has a symlink from another volume",
            path.display()
        );
        // The data is from an enclosing volume, or from a disk that was mounted in the meantime.
        let suffix = format!("{}-{}", self.journal.suffix, clock::unix_nanos());
        self.journal.replaced.extend(aside::move_path(path, &suffix)?);
        self.save()?;
        // Only a mount point, a symlink or a directory with leftovers remains.
        fs::remove_dir(path).unwrap_or_default();
        let parent = path.parent().unwrap_or(path);
        let is_private = path.starts_with(&self.config.data_dir);
        create_dir(parent, if is_private { 0o700 } else { 0o755 })?;
        let dir = if path.is_dir() { path } else { parent }.join(DOWNLOAD);
        if dir.symlink_metadata().is_ok() {
            let removed =
                if dir.is_symlink() { fs::remove_file(&dir) } else { remove_tree::remove(&dir) };
            removed.with_context(|| format!("failed to delete {}", dir.display()))?;
        }
        Ok(Download { dir, path: path.to_owned() })
    }

    /// Moves the download, or only `file` in it, to its path, and records that.
    pub(crate) fn complete_download(
        &mut self,
        download: &Download,
        file: Option<&Path>,
    ) -> anyhow::Result<()> {
        let Download { dir, path } = download;
        let moved = match file {
            Some(file) => fs::rename(file, path).and_then(|()| fs::remove_dir(dir)),
            None if dir.starts_with(path) => move_up(dir, path),
            None => fs::rename(dir, path),
        };
        moved.with_context(|| format!("failed to move the data to {}", path.display()))?;
        sync(path)?;
        self.journal.completed.insert(path.clone());
        self.save()
    }
}

/// Moves the entries of `dir` into its parent, which gets its owner and mode.
fn move_up(dir: &Path, parent: &Path) -> io::Result<()> {
    let metadata = fs::metadata(dir)?;
    for entry in fs::read_dir(dir)?.collect::<io::Result<Vec<_>>>()? {
        let to = parent.join(entry.file_name());
        // Only `lost+found` and the directories of replaced data can exist.
        if to.symlink_metadata().is_err() {
            fs::rename(entry.path(), to)?;
        }
    }
    remove_tree::remove(dir)?;
    chown(parent, Some(metadata.uid()), Some(metadata.gid()))?;
    fs::set_permissions(parent, metadata.permissions())
}

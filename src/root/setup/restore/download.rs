//! Puts a downloaded volume at its path. The download goes into a new directory on the same file
//! system, which is then renamed.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use stead_sys::{clock, remove_tree, tree};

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
        let real = stead_backup::local::paths::resolve(path, &[])?;
        if !self.is_part_of_completed(path) {
            // A symlink to a file stays, like one to a directory.
            let old = if real.is_file() { &real } else { path };
            self.vacate(old, &format!("{}-{}", self.journal.suffix, clock::unix_nanos()))?;
        }
        // Only a mount point, a symlink or a directory with leftovers remains.
        fs::remove_dir(path).unwrap_or_default();
        let parent = real.parent().unwrap_or(path);
        let is_private = path.starts_with(&self.config.data_dir);
        create_dir(parent, if is_private { 0o700 } else { 0o755 })?;
        let dir = if path.is_dir() { path } else { parent }.join(DOWNLOAD);
        remove(&dir).with_context(|| format!("failed to delete {}", dir.display()))?;
        Ok(Download { dir, path: path.to_owned() })
    }

    /// Returns whether the data at `path` came from the backup of an enclosing volume.
    fn is_part_of_completed(&self, path: &Path) -> bool {
        self.journal.completed.difference(&self.journal.lost).any(|outer| {
            path.starts_with(outer)
                && !aside::mounts_below(outer).iter().any(|it| path.starts_with(it))
        })
    }

    /// Records that nothing of a download is readable.
    pub(crate) fn abandon_download(
        &mut self,
        Download { dir, path }: &Download,
    ) -> anyhow::Result<()> {
        remove(dir).with_context(|| format!("failed to delete {}", dir.display()))?;
        self.journal.lost.insert(path.clone());
        self.journal.completed.insert(path.clone());
        self.save()
    }

    /// Moves the download, or only `file` in it, to its path, and records that. `items` are the paths
    /// that have snapshots of their own.
    pub(crate) fn complete_download(
        &mut self,
        download: &Download,
        file: Option<&Path>,
        items: &[&Path],
    ) -> anyhow::Result<()> {
        let Download { dir, path } = download;
        let mounts = aside::mounts_below(path);
        if path.is_dir() && self.is_part_of_completed(path) {
            aside::unmounted_entries(path, &mounts)?.iter().try_for_each(|entry| remove(entry))?;
        }
        let real = stead_backup::local::paths::resolve(path, &[])?;
        let moved = match file {
            Some(file) => fs::rename(file, real).and_then(|()| fs::remove_dir(dir)),
            None if dir.starts_with(path) => merge(dir, path, &mounts, items),
            None => fs::rename(dir, real),
        };
        moved.with_context(|| format!("failed to move the data to {}", path.display()))?;
        sync(path)?;
        self.journal.completed.insert(path.clone());
        self.save()
    }
}

fn remove(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Ok(meta) if meta.is_dir() => remove_tree::remove(path),
        Ok(_) => fs::remove_file(path),
        Err(_) => Ok(()),
    }
}

/// Moves the entries of `dir` into `into`, which gets its attributes and keeps its `mounts`.
fn merge(dir: &Path, into: &Path, mounts: &[PathBuf], items: &[&Path]) -> io::Result<()> {
    for entry in fs::read_dir(dir)?.collect::<io::Result<Vec<_>>>()? {
        let (from, to) = (entry.path(), into.join(entry.file_name()));
        let leads_to_mount = mounts.iter().any(|point| point.starts_with(&to));
        // Apart from mounts, only `lost+found` and stead's own directories can exist.
        if to.symlink_metadata().is_err() {
            fs::rename(from, to)?;
        } else if leads_to_mount && !mounts.contains(&to) && entry.file_type()?.is_dir() {
            merge(&from, &to, mounts, items)?;
        } else if leads_to_mount && !items.contains(&to.as_path()) && aside::has_data(&from) {
            let text =
                format!("a mount would hide the files of {}; hint: unmount it", to.display());
            return Err(io::Error::other(text));
        }
    }
    tree::copy_attributes(&dir.canonicalize()?, &into.canonicalize()?)?;
    remove_tree::remove(dir)
}

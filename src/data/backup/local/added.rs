//! Limits the undo of a restored directory to the files that the restore has added. Blocks.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use stead_sys::tree::Entry;

use super::databases;
use super::patch::Patch;

/// Returns the entries of `path`, if it is a directory and not that of a database.
fn children(root: &Entry, path: &Path) -> io::Result<Vec<PathBuf>> {
    let Some(dir) = root.open(path).ok().filter(|it| it.meta.is_dir()) else {
        return Ok(Vec::new());
    };
    let names = dir.names()?;
    let is_database = databases::is_directory(|name| names.iter().any(|it| it == name));
    Ok(names.iter().filter(|_| !is_database).map(|it| path.join(it)).collect())
}

impl Patch {
    /// Records the paths that `tree` has at and below the entries.
    pub(crate) fn with_added(mut self, tree: &Path) -> io::Result<Self> {
        let root = Entry::root(tree)?;
        let mut open: Vec<PathBuf> = self.changes.entries.iter().map(PathBuf::from).collect();
        while let Some(path) = open.pop() {
            open.extend(children(&root, &path)?);
            self.added.insert(path.into());
        }
        Ok(self)
    }

    /// Replaces each entry that would remove newer files from `volume` with its added parts.
    pub(crate) fn sparing_newer(mut self, volume: &Path, tree: &Path) -> io::Result<Self> {
        let (root, mut entries) = (Entry::root(volume)?, BTreeSet::new());
        for entry in &self.changes.entries {
            if tree.join(entry).symlink_metadata().is_ok()
                || self.split(&root, entry.as_ref(), &mut entries)?
            {
                entries.insert(entry.clone());
            }
        }
        self.changes.entries = entries;
        Ok(self)
    }

    /// Returns whether all of `path` was added. Otherwise collects the parts that were.
    fn split(&self, root: &Entry, path: &Path, parts: &mut BTreeSet<OsString>) -> io::Result<bool> {
        let (all, mut own) = (children(root, path)?, Vec::new());
        for child in &all {
            let family = databases::family(child.file_name().unwrap_or_default());
            let is_added = family.iter().any(|it| self.added.contains(path.join(it).as_os_str()));
            if is_added && self.split(root, child, parts)? {
                own.push(OsString::from(child));
            }
        }
        let is_whole = own.len() == all.len();
        parts.extend(own.into_iter().filter(|_| !is_whole));
        Ok(is_whole)
    }
}

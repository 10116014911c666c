//! The roots of transfers.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::path::Path;

use stead_sys::tree::{Entry, located};

/// Opens a directory or a regular file by a path without symlinks.
pub(crate) fn open_root(path: &Path) -> io::Result<Entry> {
    let root = Entry::root(path).map_err(|error| located(path, &error))?;
    if !root.meta.is_dir() && !root.meta.is_file() {
        return Err(located(path, &io::Error::other("expected a directory or a regular file")));
    }
    Ok(root)
}

/// Returns whether a directory or a regular file has no content. `path` has no symlinks.
pub fn is_empty(path: &Path) -> io::Result<bool> {
    let root = open_root(path)?;
    Ok(if root.meta.is_dir() { root.root_names()?.is_empty() } else { root.meta.len() == 0 })
}

/// Removes the content of a directory or a regular file. `path` has no symlinks.
pub fn clear(path: &Path) -> io::Result<()> {
    let root = open_root(path)?;
    if root.meta.is_file() {
        return File::create(root.path()).map(drop);
    }
    let remove = |name: &OsString| root.remove(name).map_err(|it| located(&path.join(name), &it));
    root.root_names()?.iter().try_for_each(remove)
}

//! Measures and removes the entries of a volume, apart from its kept paths and mount points.

use std::ffi::OsStr;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::{fs, io};

use stead_sys::tree::{Entry, Found, MAX_DEPTH};

/// The paths of a volume that a copy neither reads nor changes, relative to its root.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Kept<'a>(pub &'a [String]);

impl Kept<'_> {
    pub(crate) fn contains(self, path: &Path) -> bool {
        path.ends_with(super::paths::WORK_DIR) || self.0.iter().any(|kept| path == Path::new(kept))
    }
}

pub(crate) fn check_depth(path: &Path) -> io::Result<()> {
    if path.components().count() > MAX_DEPTH {
        return Err(io::Error::other(format!("directories are nested more than {MAX_DEPTH} deep")));
    }
    Ok(())
}

/// Removes an entry of `dir`, whose path in the volume is `path`. Kept paths and mount points stay,
/// with their parents.
pub(super) fn remove(dir: &Entry, name: &OsStr, path: &Path, kept: Kept<'_>) -> io::Result<()> {
    let Found::Entry(entry) = dir.find(name)? else { return Ok(()) };
    if kept.contains(path) {
        return Ok(());
    }
    if !entry.meta.is_dir() {
        return fs::remove_file(dir.path().join(name));
    }
    clear(&entry, path, kept)?;
    match fs::remove_dir(dir.path().join(name)) {
        Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => Ok(()),
        removed => removed,
    }
}

/// Applies [`remove`] to all entries of `dir`.
pub(crate) fn clear(dir: &Entry, path: &Path, kept: Kept<'_>) -> io::Result<()> {
    check_depth(path)?;
    dir.names()?.iter().try_for_each(|name| remove(dir, name, &path.join(name), kept))
}

/// Returns the disk space that a copy of `entry` needs, without the files that `is_free` selects.
pub(super) fn measure(
    entry: &Entry,
    path: &Path,
    kept: Kept<'_>,
    is_free: &dyn Fn(&Entry) -> bool,
) -> io::Result<u64> {
    let (meta, bytes) = (&entry.meta, entry.allocated());
    if !meta.is_dir() {
        return Ok(if is_free(entry) { 0 } else { bytes });
    }
    check_depth(path)?;
    let mut total = bytes;
    for name in entry.names()? {
        let path = path.join(&name);
        if let Found::Entry(child) = entry.find(&name)?
            && !kept.contains(&path)
        {
            let links = if child.meta.is_dir() { 1 } else { child.meta.nlink().max(1) };
            total = total.saturating_add(measure(&child, &path, kept, is_free)? / links);
        }
    }
    Ok(total)
}

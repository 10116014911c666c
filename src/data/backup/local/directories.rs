//! Prepares the place of restored data: checks its disk, and creates the directories that a snapshot
//! does not hold. All functions block.

use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::Path;
use std::{fs, io};

use stead_sys::file_system::{FileSystem, FileSystems};
use stead_sys::mount_table::{fd_path, open_without_symlinks};

use super::paths;
use crate::details::Directory;

/// The remedy for a missing disk.
pub const DISK_HINT: &str = "mount it, or pass -without-disk to restore onto the disk below it";

/// Returns a message if `real`, a path without symlinks, is below the empty mount point of `disk`.
pub(super) fn missing_disk(mounts: &FileSystems, disk: &FileSystem, real: &Path) -> Option<String> {
    let now = mounts.holding(real).mount_point;
    let is_missing = real.starts_with(&disk.mount_point) && !now.starts_with(&disk.mount_point);
    is_missing.then(|| format!("{} was on {disk}, which is not mounted", real.display()))
}

/// Creates the directory `real` with the owner and mode of `like`, unless it exists. Follows no
/// symlink.
pub fn create_like(real: &Path, like: &Directory) -> io::Result<()> {
    if real.symlink_metadata().is_ok() {
        return Ok(());
    }
    paths::create_empty(real, false)?;
    set_like(real, like)
}

/// Gives the directory `real` the owner and mode of `like`. Follows no symlink.
pub fn set_like(real: &Path, like: &Directory) -> io::Result<()> {
    let opened = open_without_symlinks(real)?;
    let path = fd_path(&opened);
    chown(&path, Some(like.uid), Some(like.gid))?;
    fs::set_permissions(&path, fs::Permissions::from_mode(like.mode))
}

/// Creates those of `directories` that were below `origin`, at the same offsets below `real`.
pub fn create_within(real: &Path, origin: &Path, directories: &[Directory]) -> io::Result<()> {
    for directory in directories {
        let Ok(offset) = directory.path.strip_prefix(origin) else { continue };
        // A task may have replaced a parent with a symlink.
        let path = paths::resolve(&real.join(offset), &[real.to_owned()]);
        if let Some(path) = path.ok().filter(|path| path.starts_with(real)) {
            create_like(&path, directory)?;
        }
    }
    Ok(())
}

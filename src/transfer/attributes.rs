//! Reads and sets the owner, mode, times and extended attributes of an entry.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;
use std::{fs, io};

use nix::fcntl::AT_FDCWD;
use nix::sys::stat::{UtimensatFlags, utimensat};
use nix::sys::time::TimeSpec;

use crate::record::Attributes;
use crate::tree::Entry;

/// Lists the extended attributes, without those that describe the host or its file system.
fn names(path: &Path) -> io::Result<Vec<OsString>> {
    let is_portable =
        |name: &OsString| name != "security.selinux" && !name.as_bytes().starts_with(b"btrfs.");
    match xattr::list_deref(path) {
        Err(error) if error.kind() == io::ErrorKind::Unsupported => Ok(Vec::new()),
        listed => Ok(listed?.filter(is_portable).collect()),
    }
}

impl Attributes {
    pub(crate) fn of(entry: &Entry) -> io::Result<Self> {
        let (meta, path, mut extended) = (&entry.meta, entry.path(), Vec::new());
        for name in names(&path)? {
            if let Some(value) = xattr::get_deref(&path, &name)? {
                extended.push((name.into_vec(), value));
            }
        }
        extended.sort_unstable();
        Ok(Self {
            uid: meta.uid(),
            gid: meta.gid(),
            mode: meta.mode() & 0o7777,
            accessed: (meta.atime(), meta.atime_nsec()),
            modified: (meta.mtime(), meta.mtime_nsec()),
            extended,
        })
    }

    pub(crate) fn apply(&self, entry: &Entry) -> io::Result<()> {
        let path = entry.path();
        // A change of the owner clears the setuid bit and file capabilities, so it comes first.
        std::os::unix::fs::chown(&path, Some(self.uid), Some(self.gid))?;
        for name in names(&path)? {
            if self.extended.iter().all(|(wanted, _)| wanted != name.as_bytes()) {
                xattr::remove_deref(&path, &name)?;
            }
        }
        for (name, value) in &self.extended {
            xattr::set_deref(&path, OsStr::from_bytes(name), value).map_err(|error| {
                let name = name.escape_ascii();
                io::Error::other(format!("failed to set the extended attribute {name}: {error}"))
            })?;
        }
        if !entry.meta.is_symlink() {
            fs::set_permissions(&path, fs::Permissions::from_mode(self.mode))?;
        }
        let [accessed, modified] =
            [self.accessed, self.modified].map(|(seconds, nanos)| TimeSpec::new(seconds, nanos));
        Ok(utimensat(AT_FDCWD, &path, &accessed, &modified, UtimensatFlags::FollowSymlink)?)
    }
}

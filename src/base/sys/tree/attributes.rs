//! Reads and sets the owner, mode, times and extended attributes of an entry.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;
use std::{fs, io};

use nix::fcntl::AT_FDCWD;
use nix::sys::stat::{UtimensatFlags, utimensat};
use nix::sys::time::TimeSpec;

use super::Entry;

/// The host's policy assigns this label, so a copy never removes it.
const SELINUX: &str = "security.selinux";

/// Selects the extended attributes that a copy gets, and the failures that it tolerates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum XattrPolicy {
    /// For a copy on the same host: exactly those of the source, as far as the destination's file
    /// system supports them.
    Local,
    /// For a copy on another host: exactly those of the source that do not describe the host or its
    /// file system. Every failure is an error.
    Portable,
    /// Adds those of the source to those of the destination, and ignores every failure.
    BestEffort,
}

impl XattrPolicy {
    fn names(self, path: &Path) -> io::Result<Vec<OsString>> {
        let is_copied = |name: &OsString| {
            self != Self::Portable || (name != SELINUX && !name.as_bytes().starts_with(b"btrfs."))
        };
        match xattr::list_deref(path) {
            Ok(names) => Ok(names.filter(is_copied).collect()),
            Err(error) if error.kind() == io::ErrorKind::Unsupported => Ok(Vec::new()),
            Err(_) if self == Self::BestEffort => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    fn get(self, path: &Path, name: &OsStr) -> io::Result<Option<Vec<u8>>> {
        match xattr::get_deref(path, name) {
            Err(_) if self == Self::BestEffort => Ok(None),
            value => value,
        }
    }

    fn set(self, path: &Path, name: &[u8], value: &[u8]) -> io::Result<()> {
        let Err(error) = xattr::set_deref(path, OsStr::from_bytes(name), value) else {
            return Ok(());
        };
        match self {
            // Attributes such as `btrfs.compression` exist on one file system only.
            Self::Local if error.kind() == io::ErrorKind::Unsupported => Ok(()),
            Self::Local => Err(error),
            Self::Portable => {
                let name = name.escape_ascii();
                let text = format!("failed to set the extended attribute {name}: {error}");
                Err(io::Error::other(text))
            }
            Self::BestEffort => Ok(()),
        }
    }
}

/// The metadata that a copy preserves.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Attributes {
    /// Numeric ID of the owner.
    pub uid: u32,
    /// Numeric ID of the group.
    pub gid: u32,
    /// The permissions, with the setuid, setgid and sticky bits.
    pub mode: u32,
    /// Seconds and nanoseconds.
    pub accessed: (i64, i64),
    /// Seconds and nanoseconds.
    pub modified: (i64, i64),
    /// Names and values, sorted by name.
    pub extended: Vec<(Vec<u8>, Vec<u8>)>,
}

impl Attributes {
    /// Reads the extended attributes. The others are as of the time when `entry` was opened.
    pub fn of(entry: &Entry, policy: XattrPolicy) -> io::Result<Self> {
        let (meta, path, mut extended) = (&entry.meta, entry.path(), Vec::new());
        for name in policy.names(&path)? {
            if let Some(value) = policy.get(&path, &name)? {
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

    /// Sets the attributes of `entry`. For a symlink, those of its target do not change.
    pub fn apply(&self, entry: &Entry, policy: XattrPolicy) -> io::Result<()> {
        let path = entry.path();
        // A change of the owner clears the setuid bit and file capabilities, so it comes first.
        std::os::unix::fs::chown(&path, Some(self.uid), Some(self.gid))?;
        if policy != XattrPolicy::BestEffort {
            for name in policy.names(&path)? {
                let is_wanted = self.extended.iter().any(|(wanted, _)| wanted == name.as_bytes());
                if !is_wanted && name != SELINUX {
                    xattr::remove_deref(&path, &name)?;
                }
            }
        }
        for (name, value) in &self.extended {
            policy.set(&path, name, value)?;
        }
        if !entry.meta.is_symlink() {
            fs::set_permissions(&path, fs::Permissions::from_mode(self.mode))?;
        }
        let [accessed, modified] =
            [self.accessed, self.modified].map(|(seconds, nanos)| TimeSpec::new(seconds, nanos));
        Ok(utimensat(AT_FDCWD, &path, &accessed, &modified, UtimensatFlags::FollowSymlink)?)
    }
}

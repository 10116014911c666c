//! Operations on the entries of a directory that a task may be changing. They use descriptors, and
//! never follow a symlink or enter another mount.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, OFlag, OpenHow, ResolveFlag, openat2};
use nix::sys::stat::{UtimensatFlags, utimensat};
use nix::sys::time::TimeSpec;
use stead_sys::mount_table::{fd_path, open_without_symlinks};

/// Maximum depth of directories, which bounds the descriptors and the stack.
pub(super) const MAX_DEPTH: usize = 256;

/// A file of any type, opened with `O_PATH`.
#[derive(Debug)]
pub(super) struct Entry {
    pub file: File,
    /// As of the time when it was opened.
    pub meta: Metadata,
}

/// The result of a lookup.
#[derive(Debug)]
pub(super) enum Found {
    Entry(Entry),
    Missing,
    MountPoint,
}

impl Entry {
    pub(super) fn root(path: &Path) -> io::Result<Self> {
        let file = File::from(open_without_symlinks(path)?);
        Ok(Self { meta: file.metadata()?, file })
    }

    /// Returns a path that leads to this very file.
    pub(super) fn path(&self) -> PathBuf {
        fd_path(&self.file)
    }

    pub(super) fn names(&self) -> io::Result<Vec<OsString>> {
        match fs::read_dir(self.path()) {
            Ok(entries) => entries.map(|entry| Ok(entry?.file_name())).collect(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    pub(super) fn find(&self, name: &OsStr) -> io::Result<Found> {
        let resolve = ResolveFlag::RESOLVE_BENEATH
            | ResolveFlag::RESOLVE_NO_SYMLINKS
            | ResolveFlag::RESOLVE_NO_XDEV;
        let flags = OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
        match openat2(&self.file, name, OpenHow::new().flags(flags).resolve(resolve)) {
            Ok(opened) => {
                let file = File::from(opened);
                Ok(Found::Entry(Self { meta: file.metadata()?, file }))
            }
            Err(Errno::ENOENT) => Ok(Found::Missing),
            Err(Errno::EXDEV) => Ok(Found::MountPoint),
            Err(errno) => Err(errno.into()),
        }
    }

    /// Opens an entry that must exist.
    pub(super) fn open(&self, name: &OsStr) -> io::Result<Self> {
        match self.find(name)? {
            Found::Entry(entry) => Ok(entry),
            Found::Missing | Found::MountPoint => Err(io::ErrorKind::NotFound.into()),
        }
    }

    /// Gives this file the owner, mode, extended attributes and times of `source`.
    pub(super) fn adopt_metadata(&self, source: &Self) -> io::Result<()> {
        let (meta, from, to) = (&source.meta, source.path(), self.path());
        // A change of the owner clears the setuid bit and file capabilities, so it comes first.
        std::os::unix::fs::chown(&to, Some(meta.uid()), Some(meta.gid()))?;
        let names = |path: &Path| -> io::Result<Vec<OsString>> {
            match xattr::list_deref(path) {
                Err(error) if error.kind() == io::ErrorKind::Unsupported => Ok(Vec::new()),
                listed => Ok(listed?.collect()),
            }
        };
        let wanted = names(&from)?;
        for name in names(&to)? {
            if !wanted.contains(&name) && name != "security.selinux" {
                xattr::remove_deref(&to, &name)?;
            }
        }
        for name in wanted {
            let Some(value) = xattr::get_deref(&from, &name)? else { continue };
            match xattr::set_deref(&to, &name, &value) {
                // Attributes such as `btrfs.compression` exist on one file system only.
                Err(error) if error.kind() == io::ErrorKind::Unsupported => {}
                set => set?,
            }
        }
        if !meta.is_symlink() {
            fs::set_permissions(&to, fs::Permissions::from_mode(meta.mode() & 0o7777))?;
        }
        let accessed = TimeSpec::new(meta.atime(), meta.atime_nsec());
        let modified = TimeSpec::new(meta.mtime(), meta.mtime_nsec());
        Ok(utimensat(AT_FDCWD, &to, &accessed, &modified, UtimensatFlags::FollowSymlink)?)
    }
}

/// The paths of a volume that a copy neither reads nor changes, relative to its root.
#[derive(Debug, Clone, Copy)]
pub(super) struct Kept<'a>(pub &'a [String]);

impl Kept<'_> {
    pub(super) fn contains(self, path: &Path) -> bool {
        path.ends_with(super::paths::WORK_DIR) || self.0.iter().any(|kept| path == Path::new(kept))
    }
}

pub(super) fn check_depth(path: &Path) -> io::Result<()> {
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
pub(super) fn clear(dir: &Entry, path: &Path, kept: Kept<'_>) -> io::Result<()> {
    check_depth(path)?;
    dir.names()?.iter().try_for_each(|name| remove(dir, name, &path.join(name), kept))
}

/// Returns the disk space that a copy of `entry` needs.
pub(super) fn measure(entry: &Entry, path: &Path, kept: Kept<'_>) -> io::Result<u64> {
    let (meta, bytes) = (&entry.meta, entry.meta.blocks().saturating_mul(512));
    if !meta.is_dir() {
        return Ok(bytes);
    }
    check_depth(path)?;
    let mut total = bytes;
    for name in entry.names()? {
        let path = path.join(&name);
        if let Found::Entry(child) = entry.find(&name)?
            && !kept.contains(&path)
        {
            let links = if child.meta.is_dir() { 1 } else { child.meta.nlink().max(1) };
            total = total.saturating_add(measure(&child, &path, kept)? / links);
        }
    }
    Ok(total)
}

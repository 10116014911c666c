//! Access to a tree that a task may be changing. It uses descriptors, and never follows a symlink or
//! enters another mount.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2, readlinkat};
use nix::sys::stat::SFlag;
use stead_sys::mount_table::{fd_path, open_without_symlinks};

use crate::record::Shape;

/// Maximum depth of directories, which bounds the descriptors and the stack.
const MAX_DEPTH: usize = 256;
/// The directory that `mkfs` creates. While it is empty, it is not part of a tree.
const LOST_AND_FOUND: &str = "lost+found";

/// Device and inode.
pub(crate) type InodeId = (u64, u64);
/// A change time, in seconds and nanoseconds.
pub(crate) type ChangeTime = (i64, i64);
/// Receives the path and the entry of each step of a walk.
pub(crate) type Visit<'a> = &'a mut dyn FnMut(&Path, &Entry) -> io::Result<()>;

/// A file of any type, opened with `O_PATH`.
#[derive(Debug)]
pub(crate) struct Entry {
    pub file: File,
    /// As of the time when it was opened.
    pub meta: Metadata,
}

impl Entry {
    fn new(file: File) -> io::Result<Self> {
        Ok(Self { meta: file.metadata()?, file })
    }

    /// Opens a directory or a regular file by a path without symlinks.
    pub(crate) fn root(path: &Path) -> io::Result<Self> {
        let opened = open_without_symlinks(path).and_then(|fd| Self::new(fd.into()));
        let root = opened.map_err(|error| located(path, &error))?;
        if !root.meta.is_dir() && !root.meta.is_file() {
            return Err(located(path, &io::Error::other("expected a directory or a regular file")));
        }
        Ok(root)
    }

    /// Returns a path that leads to this very file.
    pub(crate) fn path(&self) -> PathBuf {
        fd_path(&self.file)
    }

    pub(crate) fn id(&self) -> InodeId {
        (self.meta.dev(), self.meta.ino())
    }

    pub(crate) fn changed(&self) -> ChangeTime {
        (self.meta.ctime(), self.meta.ctime_nsec())
    }

    /// Returns the disk space that it occupies.
    pub(crate) fn allocated(&self) -> u64 {
        self.meta.blocks().saturating_mul(512)
    }

    pub(crate) fn shape(&self) -> io::Result<Shape> {
        Ok(if self.meta.is_dir() {
            Shape::Directory
        } else if self.meta.is_file() {
            Shape::File
        } else if self.meta.is_symlink() {
            Shape::Symlink(readlinkat(&self.file, "")?.into())
        } else {
            let format = self.meta.mode() & SFlag::S_IFMT.bits();
            Shape::Special { format, device: self.meta.rdev() }
        })
    }

    /// Opens the entry at a relative path, or this one again for the empty path.
    pub(crate) fn open(&self, path: &Path) -> io::Result<Self> {
        if path.as_os_str().is_empty() {
            return Self::new(self.file.try_clone()?);
        }
        let resolve = ResolveFlag::RESOLVE_BENEATH
            | ResolveFlag::RESOLVE_NO_SYMLINKS
            | ResolveFlag::RESOLVE_NO_XDEV;
        let flags = OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
        match openat2(&self.file, path, OpenHow::new().flags(flags).resolve(resolve)) {
            Ok(opened) => Self::new(opened.into()),
            Err(Errno::EXDEV) => Err(io::Error::other(
                "it is a mount point; hint: unmount it, or make it a volume of its own",
            )),
            Err(errno) => Err(errno.into()),
        }
    }

    /// Opens a regular file for reading. Keeps its access time, unless the process may not.
    pub(crate) fn read(&self) -> io::Result<File> {
        let mut options = File::options();
        let opened = options.read(true).custom_flags(OFlag::O_NOATIME.bits()).open(self.path());
        opened.or_else(|_| File::open(self.path()))
    }

    /// Returns the sorted names in a directory, which may have been removed.
    fn names(&self) -> io::Result<Vec<OsString>> {
        let mut names = match fs::read_dir(self.path()) {
            Ok(entries) => {
                entries.map(|entry| Ok(entry?.file_name())).collect::<io::Result<_>>()?
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(error) => return Err(error),
        };
        names.sort_unstable();
        Ok(names)
    }

    /// Returns the names in the root of a tree.
    fn root_names(&self) -> io::Result<Vec<OsString>> {
        let is_unused = || {
            let found = self.open(Path::new(LOST_AND_FOUND));
            found.is_ok_and(|dir| dir.meta.is_dir() && dir.names().is_ok_and(|it| it.is_empty()))
        };
        let mut names = self.names()?;
        names.retain(|name| name != LOST_AND_FOUND || !is_unused());
        Ok(names)
    }

    /// Removes an entry of this directory, with everything below it.
    pub(crate) fn remove(&self, name: &OsStr) -> io::Result<()> {
        let path = self.path().join(name);
        if self.open(Path::new(name))?.meta.is_dir() {
            stead_sys::remove_tree::remove(&path)
        } else {
            fs::remove_file(path)
        }
    }

    /// Visits the root and all entries below it but sockets, in the order of their paths.
    pub(crate) fn walk(&self, visit: Visit<'_>) -> io::Result<()> {
        self.open(Path::new(""))?.descend(Path::new(""), 0, visit)
    }

    fn descend(&self, path: &Path, depth: usize, visit: Visit<'_>) -> io::Result<()> {
        visit(path, self).map_err(|error| located(path, &error))?;
        if !self.meta.is_dir() {
            return Ok(());
        }
        if depth == MAX_DEPTH {
            return Err(io::Error::other(format!("directories are nested {MAX_DEPTH} deep")));
        }
        let names = if depth == 0 { self.root_names() } else { self.names() };
        for name in names.map_err(|error| located(path, &error))? {
            let path = path.join(&name);
            match self.open(Path::new(&name)) {
                Ok(child) if child.meta.file_type().is_socket() => {}
                Ok(child) => child.descend(&path, depth + 1, visit)?,
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(located(&path, &error)),
            }
        }
        Ok(())
    }
}

/// Adds a path to an error. A task may have chosen the path.
pub(crate) fn located(path: &Path, error: &io::Error) -> io::Error {
    let path = if path.as_os_str().is_empty() { ".".into() } else { path.to_string_lossy() };
    let path = stead_sys::text::escape_controls(&path, &[]);
    io::Error::new(error.kind(), format!("{path}: {error}"))
}

/// Returns whether a directory or a regular file has no content. `path` has no symlinks.
pub fn is_empty(path: &Path) -> io::Result<bool> {
    let root = Entry::root(path)?;
    Ok(if root.meta.is_dir() { root.root_names()?.is_empty() } else { root.meta.len() == 0 })
}

/// Removes the content of a directory or a regular file. `path` has no symlinks.
pub fn clear(path: &Path) -> io::Result<()> {
    let root = Entry::root(path)?;
    if root.meta.is_file() {
        return File::create(root.path()).map(drop);
    }
    let remove = |name: &OsString| root.remove(name).map_err(|it| located(&path.join(name), &it));
    root.root_names()?.iter().try_for_each(remove)
}

//! Lookup, creation and removal of files through descriptors.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, AtFlags, OFlag, OpenHow, ResolveFlag, open, openat2, readlinkat};
use nix::sys::stat::{Mode, SFlag, mkdirat, mknodat};
use nix::unistd::{linkat, symlinkat};

use crate::mount_table::{fd_path, open_without_symlinks};

const FLAGS: OFlag = OFlag::O_PATH.union(OFlag::O_NOFOLLOW).union(OFlag::O_CLOEXEC);

/// Device and inode.
pub type InodeId = (u64, u64);
/// A change time, in seconds and nanoseconds.
pub type ChangeTime = (i64, i64);

/// The properties of an inode that cannot change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Shape {
    /// A directory.
    Directory,
    /// A regular file.
    File,
    /// A symlink with its target.
    Symlink(PathBuf),
    /// A device or a FIFO.
    Special {
        /// The `S_IFMT` bits.
        format: u32,
        /// The device number.
        device: u64,
    },
}

/// A file of any type, opened with `O_PATH`.
#[derive(Debug)]
pub struct Entry {
    /// The descriptor, which allows neither reads nor writes.
    pub file: File,
    /// As of the time when the file was opened.
    pub meta: Metadata,
}

/// The result of a lookup.
#[derive(Debug)]
pub enum Found {
    /// The file exists.
    Entry(Entry),
    /// The file does not exist.
    Missing,
    /// The path leads into another mount, or out of the directory.
    MountPoint,
}

impl Found {
    /// Returns the entry, or fails with `NotFound`.
    pub fn required(self) -> io::Result<Entry> {
        match self {
            Self::Entry(entry) => Ok(entry),
            Self::Missing | Self::MountPoint => Err(io::ErrorKind::NotFound.into()),
        }
    }
}

/// The names that [`hide`] has hidden, each with its directory.
static HIDDEN: std::sync::OnceLock<Vec<(InodeId, OsString)>> = std::sync::OnceLock::new();

/// Omits `paths` from all listings of this process, which must be one that only copies trees. Only
/// the first call has an effect.
#[doc(hidden)]
pub fn hide(paths: impl Iterator<Item = OsString>) {
    let locate = |path: OsString| {
        let path = Path::new(&path);
        Some((Entry::root(path.parent()?).ok()?.id(), path.file_name()?.to_owned()))
    };
    HIDDEN.get_or_init(|| paths.filter_map(locate).collect());
}

impl Entry {
    fn new(file: File) -> io::Result<Self> {
        Ok(Self { meta: file.metadata()?, file })
    }

    /// Opens the root of a tree, and fails if any component of `path` is a symlink.
    pub fn root(path: &Path) -> io::Result<Self> {
        Self::new(open_without_symlinks(path)?.into())
    }

    /// Opens a path whose parents are trusted. Only the last component is not followed.
    pub(super) fn at(path: &Path) -> io::Result<Self> {
        Self::new(open(path, FLAGS, Mode::empty())?.into())
    }

    /// Returns a path that leads to this very file.
    pub fn path(&self) -> PathBuf {
        fd_path(&self.file)
    }

    /// Returns the identity that hard links share.
    pub fn id(&self) -> InodeId {
        (self.meta.dev(), self.meta.ino())
    }

    /// Returns the change time.
    pub fn changed(&self) -> ChangeTime {
        (self.meta.ctime(), self.meta.ctime_nsec())
    }

    /// Returns the occupied disk space in bytes.
    pub fn allocated(&self) -> u64 {
        self.meta.blocks().saturating_mul(512)
    }

    /// Returns the argument with which [`Self::create`] creates a file like this one.
    pub fn shape(&self) -> io::Result<Shape> {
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

    /// Looks up a relative path. A symlink is returned if it is the last component, and is an error
    /// elsewhere.
    pub fn find(&self, path: impl AsRef<Path>) -> io::Result<Found> {
        let resolve = ResolveFlag::RESOLVE_BENEATH
            | ResolveFlag::RESOLVE_NO_SYMLINKS
            | ResolveFlag::RESOLVE_NO_XDEV;
        match openat2(&self.file, path.as_ref(), OpenHow::new().flags(FLAGS).resolve(resolve)) {
            Ok(opened) => Self::new(opened.into()).map(Found::Entry),
            Err(Errno::ENOENT) => Ok(Found::Missing),
            Err(Errno::EXDEV) => Ok(Found::MountPoint),
            Err(errno) => Err(errno.into()),
        }
    }

    /// Opens the entry at a relative path, or this one again for the empty path.
    pub fn open(&self, path: &Path) -> io::Result<Self> {
        if path.as_os_str().is_empty() {
            return Self::new(self.file.try_clone()?);
        }
        match self.find(path)? {
            Found::Entry(entry) => Ok(entry),
            Found::Missing => Err(Errno::ENOENT.into()),
            Found::MountPoint => Err(io::Error::other(
                "it is a mount point; hint: unmount it, or make it a volume of its own",
            )),
        }
    }

    /// Opens the directory that contains a relative path, and returns it with the last component.
    pub fn open_parent<'a>(&self, path: &'a Path) -> io::Result<(Self, &'a OsStr)> {
        let (parent, name) =
            path.parent().zip(path.file_name()).ok_or(io::ErrorKind::InvalidData)?;
        let dir = self.open(parent)?;
        // The path of a descriptor would lead through a symlink.
        if dir.meta.is_dir() { Ok((dir, name)) } else { Err(io::ErrorKind::NotADirectory.into()) }
    }

    /// Opens a regular file for reading. Keeps its access time, if the process has the permission.
    pub fn read(&self) -> io::Result<File> {
        let mut options = File::options();
        let opened = options.read(true).custom_flags(OFlag::O_NOATIME.bits()).open(self.path());
        opened.or_else(|_| File::open(self.path()))
    }

    /// Returns the sorted names in a directory, which may have been removed.
    pub fn names(&self) -> io::Result<Vec<OsString>> {
        let mut names = match fs::read_dir(self.path()) {
            Ok(entries) => {
                entries.map(|entry| Ok(entry?.file_name())).collect::<io::Result<_>>()?
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(error) => return Err(error),
        };
        if let Some(hidden) = HIDDEN.get() {
            names.retain(|name| !hidden.iter().any(|it| it.0 == self.id() && it.1 == *name));
        }
        names.sort_unstable();
        Ok(names)
    }

    /// Creates an empty entry in this directory, which only its owner can access.
    pub fn create(&self, name: &OsStr, shape: &Shape) -> io::Result<()> {
        let private = Mode::S_IRUSR | Mode::S_IWUSR;
        Ok(match shape {
            Shape::Directory => mkdirat(&self.file, name, Mode::S_IRWXU),
            Shape::File => mknodat(&self.file, name, SFlag::S_IFREG, private, 0),
            Shape::Symlink(target) => symlinkat(target, &self.file, name),
            Shape::Special { format, device } => {
                let format = SFlag::from_bits_truncate(*format) & SFlag::S_IFMT;
                mknodat(&self.file, name, format, private, *device)
            }
        }?)
    }

    /// Creates a hard link to `existing` in this directory.
    pub fn link(&self, name: &OsStr, existing: &Self) -> io::Result<()> {
        Ok(linkat(AT_FDCWD, &existing.path(), &self.file, name, AtFlags::AT_SYMLINK_FOLLOW)?)
    }

    /// Removes an entry of this directory, with everything below it.
    pub fn remove(&self, name: &OsStr) -> io::Result<()> {
        let path = self.path().join(name);
        if self.open(Path::new(name))?.meta.is_dir() {
            crate::remove_tree::remove(&path)
        } else {
            fs::remove_file(path)
        }
    }
}

//! Writes the entries of one layer into a directory, in overlayfs format.
//!
//! Paths are resolved with openat2(2) as if the layer's root were `/`. Only parent directories are
//! resolved; the last component is created relative to its parent's descriptor and never followed.
//! As a result no `..`, absolute path, symlink or hard link target can reach outside the root, in
//! any order of entries.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read, Write as _};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag, openat, renameat};
use nix::sys::stat::{
    FileStat, Mode, SFlag, UtimensatFlags, fchmod, fstat, fstatat, futimens, makedev, mkdirat,
    mknodat, utimensat,
};
use nix::sys::time::TimeSpec;
use nix::unistd::{fchown, fchownat, linkat, symlinkat};
use stead_sys::fs::open_in_root;
use stead_sys::user_namespace;
use xattr::FileExt as _;

use super::owner::Ownership;
use super::parents::{MAX_IMPLICIT_DEPTH, MAX_IMPLICIT_DIRS};
use super::path::{EntryPath, PathError};
use super::reserve::{DiskReserve, INODE_BYTES};
use crate::tar::{Entry, Extent, Kind};

/// Limits on one layer, as protection against decompression bombs. The defaults are far above real
/// images.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnpackLimit {
    /// Maximum number of entries.
    pub entries: u64,
    /// Maximum uncompressed size in bytes, including the holes of sparse files.
    pub bytes: u64,
    /// Maximum compression ratio. Applies only to layers that unpack to more than 1 GiB.
    pub ratio: u64,
}

impl Default for UnpackLimit {
    fn default() -> Self {
        Self { entries: 4_000_000, bytes: 256 << 30, ratio: 300 }
    }
}

/// Failure to write a layer entry.
#[derive(Debug, thiserror::Error)]
pub enum EntryError {
    #[error("refused")]
    Path(#[source] PathError),
    #[error("invalid hard link target `{target}`")]
    LinkPath {
        target: String,
        #[source]
        source: PathError,
    },
    #[error("hard link to `{target}`, which does not come before it in the same layer")]
    LinkMissing { target: String },
    #[error("failed to create hard link to `{target}`")]
    Link {
        target: String,
        #[source]
        source: io::Error,
    },
    #[error("failed to open the parent directory")]
    Parent(#[source] io::Error),
    #[error("failed to create the file")]
    Create(#[source] io::Error),
    #[error("failed to write the file")]
    Write(#[source] io::Error),
    #[error("failed to read the entry's data")]
    Data(#[source] io::Error),
    #[error("failed to set owner, mode or mtime")]
    Attributes(#[source] io::Error),
    #[error("failed to set xattr `{name}`")]
    Xattr {
        name: String,
        #[source]
        source: io::Error,
    },
    #[error(
        "failed to create an overlayfs whiteout: the image store needs root and a file system \
         that supports device nodes and trusted xattrs"
    )]
    Marker(#[source] io::Error),
}

impl EntryError {
    /// Whether the host is at fault and not the image: a full, failing or read-only file system, or
    /// missing permissions.
    pub(crate) fn is_host_error(&self) -> bool {
        let (Self::Create(source) | Self::Write(source) | Self::Attributes(source)) = self else {
            return matches!(self, Self::Marker(_));
        };
        matches!(
            source.kind(),
            io::ErrorKind::StorageFull
                | io::ErrorKind::QuotaExceeded
                | io::ErrorKind::ReadOnlyFilesystem
                | io::ErrorKind::PermissionDenied
        ) || source.raw_os_error() == Some(Errno::EIO as i32)
    }
}

/// Writes one layer.
#[derive(Debug)]
pub(crate) struct Unpacker {
    root: File,
    /// Replaced entries are moved here, and removed later with the rest of the temporary directory.
    discard: File,
    discarded: u64,
    /// The parent of the previous entry, which the next one usually shares.
    last_parent: Option<(PathBuf, OwnedFd)>,
    /// Directory mtimes. They are applied last, because creating an entry changes its parent's
    /// mtime.
    times: Vec<(PathBuf, (i64, u32))>,
    /// Approximate memory used by `times`, in bytes.
    times_bytes: usize,
    /// Directories that were created as parents and have had no entry of their own.
    implicit_dirs: BTreeSet<PathBuf>,
    reserve: DiskReserve,
    buffer: Vec<u8>,
}

/// Memory limit for deferred directory mtimes, since a small archive can list millions of
/// directories. Directories beyond it keep the time of unpacking.
const MAX_DEFERRED_MTIME_BYTES: usize = 32 << 20;

type Result<T> = std::result::Result<T, EntryError>;

fn at(errno: Errno) -> io::Error {
    errno.into()
}

impl Unpacker {
    /// Creates an unpacker that writes below `root`. `discard` must be an empty directory on the
    /// same file system.
    pub(crate) fn new(root: File, discard: File) -> Self {
        let (times, buffer) = (Vec::new(), vec![0; 128 << 10]);
        let (implicit_dirs, reserve) = (BTreeSet::new(), DiskReserve::default());
        Self {
            root,
            discard,
            discarded: 0,
            last_parent: None,
            times,
            times_bytes: 0,
            implicit_dirs,
            reserve,
            buffer,
        }
    }

    fn defer_mtime(&mut self, path: PathBuf, mtime: (i64, u32)) {
        // 64 bytes approximates the overhead per entry.
        self.times_bytes += path.as_os_str().len() + 64;
        if self.times_bytes <= MAX_DEFERRED_MTIME_BYTES {
            self.times.push((path, mtime));
        }
    }

    /// Writes one entry. File contents are read from `data`.
    pub(crate) fn entry(&mut self, entry: &Entry, data: &mut impl Read) -> Result<()> {
        self.reserve.charge(&self.root, INODE_BYTES).map_err(EntryError::Create)?;
        match EntryPath::parse(&entry.path).map_err(EntryError::Path)? {
            EntryPath::Ignored => Ok(()),
            EntryPath::Root if entry.kind == Kind::Directory => {
                let root = self.root.try_clone().map_err(EntryError::Create)?;
                self.defer_mtime(PathBuf::from("."), entry.mtime);
                set_attributes(&root, entry)
            }
            EntryPath::Root => Err(EntryError::Path(PathError::Empty)),
            EntryPath::Opaque { parent } => mark_opaque(&self.directory(&parent)?),
            EntryPath::Whiteout { parent, name } => {
                let parent = self.directory(&parent)?;
                whiteout(&parent, name)
            }
            EntryPath::Entry { parent, name } => {
                let fd = match self.last_parent.take() {
                    Some((path, fd)) if path == parent => fd,
                    Some(_) | None => self.directory(&parent)?,
                };
                let discarded = self.discarded;
                match entry.kind {
                    Kind::File => self.file(&fd, name, entry, data),
                    Kind::Directory => {
                        let path = parent.join(name);
                        self.implicit_dirs.remove(&path);
                        self.defer_mtime(path, entry.mtime);
                        self.create_directory(&fd, name, entry)
                    }
                    Kind::HardLink => self.hard_link(&fd, name, &entry.link),
                    Kind::Symlink | Kind::Char { .. } | Kind::Block { .. } | Kind::Fifo => {
                        self.node(&fd, name, entry)
                    }
                }?;
                // A replaced entry may have been a part of the parent's path.
                self.last_parent = (self.discarded == discarded).then_some((parent, fd));
                Ok(())
            }
        }
    }

    /// Applies the deferred directory mtimes, and returns the implicit directories.
    pub(crate) fn finish(self) -> Result<BTreeSet<PathBuf>> {
        for (path, mtime) in self.times.iter().rev() {
            let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW;
            // A later entry may have replaced the directory.
            if let Ok(fd) = open_in_root(&self.root, path, flags, Mode::empty()) {
                let time = TimeSpec::new(mtime.0, mtime.1.into());
                futimens(&fd, &time, &time).map_err(at).map_err(EntryError::Attributes)?;
            }
        }
        Ok(self.implicit_dirs)
    }

    /// Opens the directory `path` below the root, creating missing components.
    fn directory(&mut self, path: &Path) -> Result<OwnedFd> {
        let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY;
        let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
        match open_in_root(&self.root, path, flags, Mode::empty()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            other => return other.map_err(EntryError::Parent),
        }
        let mut existing = PathBuf::new();
        let mut parent = self.root.as_fd().try_clone_to_owned().map_err(EntryError::Parent)?;
        for (depth, part) in path.components().enumerate() {
            existing.push(part);
            parent = match open_in_root(&self.root, &existing, flags, Mode::empty()) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    self.reserve.charge(&self.root, INODE_BYTES).map_err(EntryError::Create)?;
                    if depth < MAX_IMPLICIT_DEPTH && self.implicit_dirs.len() < MAX_IMPLICIT_DIRS {
                        self.implicit_dirs.insert(existing.clone());
                    }
                    create_parent(&parent, part.as_os_str()).map_err(at)
                }
                other => other,
            }
            .map_err(EntryError::Parent)?;
        }
        Ok(parent)
    }

    /// Moves the existing entry `name` to the discard directory.
    fn discard(&mut self, parent: &OwnedFd, name: &OsStr) -> Result<()> {
        self.discarded += 1;
        match renameat(parent, name, &self.discard, self.discarded.to_string().as_str()) {
            Ok(()) | Err(Errno::ENOENT) => Ok(()),
            Err(errno) => Err(EntryError::Create(errno.into())),
        }
    }

    /// Runs `create`. If the name already exists, discards that entry and retries once.
    fn replacing<T>(
        &mut self,
        parent: &OwnedFd,
        name: &OsStr,
        create: impl Fn() -> nix::Result<T>,
    ) -> Result<T> {
        match create() {
            Err(Errno::EEXIST) => {
                self.discard(parent, name)?;
                create().map_err(at).map_err(EntryError::Create)
            }
            other => other.map_err(at).map_err(EntryError::Create),
        }
    }

    fn file(
        &mut self,
        parent: &OwnedFd,
        name: &OsStr,
        entry: &Entry,
        data: &mut impl Read,
    ) -> Result<()> {
        let flags =
            OFlag::O_WRONLY | OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
        // This is the final mode of most files. Set-ID bits and write access for others must wait
        // for the content and the owner.
        let mode = Mode::from_bits_truncate(entry.mode & 0o755);
        let fd = self.replacing(parent, name, || openat(parent, name, flags, mode))?;
        let mut file = File::from(fd);
        let charge = |bytes: &[u8]| self.reserve.charge(&self.root, bytes.len() as u64);
        match &entry.map {
            None => {
                copy(data, &mut self.buffer, |bytes| {
                    charge(bytes).and_then(|()| file.write_all(bytes))
                })?;
            }
            Some(map) => {
                for Extent { offset, length } in map {
                    // A short extent still occupies a block.
                    self.reserve.charge(&self.root, INODE_BYTES).map_err(EntryError::Write)?;
                    let mut at = *offset;
                    let mut extent_data = data.by_ref().take(*length);
                    copy(&mut extent_data, &mut self.buffer, |bytes| {
                        charge(bytes)?;
                        let written = file.write_all_at(bytes, at);
                        at += bytes.len() as u64;
                        written
                    })?;
                }
                file.set_len(entry.size).map_err(EntryError::Write)?;
            }
        }
        set_attributes(&file, entry)?;
        let time = TimeSpec::new(entry.mtime.0, entry.mtime.1.into());
        futimens(&file, &time, &time).map_err(at).map_err(EntryError::Attributes)
    }

    fn create_directory(&mut self, parent: &OwnedFd, name: &OsStr, entry: &Entry) -> Result<()> {
        let create = || mkdirat(parent, name, Mode::from_bits_truncate(0o700));
        let mut replaces_whiteout = false;
        match create() {
            Err(Errno::EEXIST) => {
                let existing = status(parent, name)?;
                if !is_type(&existing, SFlag::S_IFDIR) {
                    replaces_whiteout = is_whiteout(&existing);
                    self.discard(parent, name)?;
                    create().map_err(at).map_err(EntryError::Create)?;
                }
            }
            other => other.map_err(at).map_err(EntryError::Create)?,
        }
        let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
        let fd =
            openat(parent, name, flags, Mode::empty()).map_err(at).map_err(EntryError::Create)?;
        if replaces_whiteout {
            // The whiteout still applies: the lower directory's contents must stay hidden.
            mark_opaque(&fd)?;
        }
        set_attributes(&File::from(fd), entry)
    }

    fn hard_link(&mut self, parent: &OwnedFd, name: &OsStr, link: &[u8]) -> Result<()> {
        let target = || String::from_utf8_lossy(link).into_owned();
        let (directory, file) = EntryPath::link_target(link)
            .map_err(|source| EntryError::LinkPath { target: target(), source })?;
        let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY;
        let directory = if directory.as_os_str().is_empty() { Path::new(".") } else { &directory };
        let failed = |source: io::Error| match source.kind() {
            io::ErrorKind::NotFound => EntryError::LinkMissing { target: target() },
            _ => EntryError::Link { target: target(), source },
        };
        let from = open_in_root(&self.root, directory, flags, Mode::empty()).map_err(failed)?;
        let create = || linkat(&from, file, parent, name, AtFlags::empty());
        let created = match create() {
            Err(Errno::EEXIST) => {
                let (old, new) = (status(&from, file)?, status(parent, name)?);
                if (old.st_dev, old.st_ino) == (new.st_dev, new.st_ino) {
                    // The link already exists. Discarding it could discard its own target.
                    return Ok(());
                }
                self.discard(parent, name)?;
                create()
            }
            other => other,
        };
        created.map_err(|errno| failed(errno.into()))
    }

    fn node(&mut self, parent: &OwnedFd, name: &OsStr, entry: &Entry) -> Result<()> {
        let mode = Mode::from_bits_truncate(0o600);
        self.replacing(parent, name, || match entry.kind {
            // Devices cannot exist there. An empty file still hides lower entries and can be linked.
            Kind::Char { major, minor } | Kind::Block { major, minor }
                if user_namespace::is_active() && (major, minor) != (0, 0) =>
            {
                mknodat(parent, name, SFlag::S_IFREG, mode, 0)
            }
            Kind::Char { major, minor } => {
                mknodat(parent, name, SFlag::S_IFCHR, mode, makedev(major.into(), minor.into()))
            }
            Kind::Block { major, minor } => {
                mknodat(parent, name, SFlag::S_IFBLK, mode, makedev(major.into(), minor.into()))
            }
            Kind::Fifo => mknodat(parent, name, SFlag::S_IFIFO, mode, 0),
            Kind::Symlink => symlinkat(OsStr::from_bytes(&entry.link), parent, name),
            // Handled by their own functions.
            Kind::File | Kind::Directory | Kind::HardLink => Err(Errno::EINVAL),
        })?;
        let Ownership { uid, gid, mode } = Ownership::of(entry);
        let time = TimeSpec::new(entry.mtime.0, entry.mtime.1.into());
        fchownat(parent, name, Some(uid), Some(gid), AtFlags::AT_SYMLINK_NOFOLLOW)
            .and_then(|()| {
                if entry.kind == Kind::Symlink {
                    return Ok(());
                }
                // fchmodat(2) always follows symlinks. That is safe here: the node was just created
                // and is not a symlink.
                nix::sys::stat::fchmodat(
                    parent,
                    name,
                    mode,
                    nix::sys::stat::FchmodatFlags::FollowSymlink,
                )
            })
            .and_then(|()| utimensat(parent, name, &time, &time, UtimensatFlags::NoFollowSymlink))
            .map_err(at)
            .map_err(EntryError::Attributes)
    }
}

/// Creates a parent directory that the archive omits. Sets the mode explicitly, because the agent's
/// umask may be restrictive.
fn create_parent(parent: &OwnedFd, name: &OsStr) -> nix::Result<OwnedFd> {
    let mode = Mode::from_bits_truncate(0o755);
    let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    mkdirat(parent, name, mode)?;
    let created = openat(parent, name, flags, Mode::empty())?;
    fchmod(&created, mode)?;
    Ok(created)
}

/// Creates a whiteout. Whiteouts apply only to lower layers, so an entry of this layer with the
/// same name is kept; a directory is marked opaque.
fn whiteout(parent: &OwnedFd, name: &OsStr) -> Result<()> {
    match mknodat(parent, name, SFlag::S_IFCHR, Mode::empty(), 0) {
        Err(Errno::EEXIST) => {
            if is_type(&status(parent, name)?, SFlag::S_IFDIR) {
                let flags =
                    OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
                let fd = openat(parent, name, flags, Mode::empty())
                    .map_err(at)
                    .map_err(EntryError::Create)?;
                mark_opaque(&fd)?;
            }
            Ok(())
        }
        other => other.map_err(at).map_err(EntryError::Marker),
    }
}

fn status(parent: &OwnedFd, name: &OsStr) -> Result<FileStat> {
    fstatat(parent, name, AtFlags::AT_SYMLINK_NOFOLLOW).map_err(at).map_err(EntryError::Create)
}

fn is_type(status: &FileStat, kind: SFlag) -> bool {
    SFlag::from_bits_truncate(status.st_mode & SFlag::S_IFMT.bits()) == kind
}

fn is_whiteout(status: &FileStat) -> bool {
    is_type(status, SFlag::S_IFCHR) && status.st_rdev == 0
}

fn mark_opaque(directory: &impl AsFd) -> Result<()> {
    let file = File::from(directory.as_fd().try_clone_to_owned().map_err(EntryError::Marker)?);
    file.set_xattr(user_namespace::overlay_opaque_xattr(), b"y").map_err(EntryError::Marker)
}

fn copy(
    data: &mut impl Read,
    buffer: &mut [u8],
    mut write: impl FnMut(&[u8]) -> io::Result<()>,
) -> Result<()> {
    loop {
        match data.read(buffer) {
            Ok(0) => return Ok(()),
            Ok(read) => write(&buffer[..read]).map_err(EntryError::Write)?,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(EntryError::Data(error)),
        }
    }
}

/// Sets owner, mode and xattrs, in that order, because chown clears set-ID bits and file
/// capabilities.
fn set_attributes(file: &File, entry: &Entry) -> Result<()> {
    let Ownership { uid, gid, mode } = Ownership::of(entry);
    // Reading an inode is much cheaper than changing it.
    let wanted = (uid.as_raw(), gid.as_raw(), mode.bits());
    if !fstat(file).is_ok_and(|it| (it.st_uid, it.st_gid, it.st_mode & 0o7777) == wanted) {
        fchown(file, Some(uid), Some(gid))
            .and_then(|()| fchmod(file, mode))
            .map_err(at)
            .map_err(EntryError::Attributes)?;
    }
    for (name, value) in entry.xattrs.iter().filter(|(name, value)| is_allowed_xattr(name, value)) {
        match file.set_xattr(OsStr::from_bytes(name), value) {
            Ok(()) => {}
            // Almost all images run without their xattrs.
            Err(error) if error.raw_os_error() == Some(Errno::EOPNOTSUPP as i32) => {
                tracing::debug!(name = %String::from_utf8_lossy(name), "skipping xattr: not supported by the file system");
            }
            Err(source) => {
                return Err(EntryError::Xattr {
                    name: String::from_utf8_lossy(name).into_owned(),
                    source,
                });
            }
        }
    }
    Ok(())
}

/// Whether an image may set this xattr. File capabilities and `user.*` are allowed. Attributes that
/// control overlayfs or security modules are not.
fn is_allowed_xattr(name: &[u8], value: &[u8]) -> bool {
    match name {
        b"security.capability" => !value.is_empty(),
        name => {
            name.starts_with(b"user.")
                && name.len() > 5
                && !name.contains(&0)
                && !name.starts_with(b"user.overlay.")
        }
    }
}

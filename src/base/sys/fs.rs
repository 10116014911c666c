//! File system helpers: atomic writes, lock files, and opening paths that untrusted code controls.

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt as _;
use std::os::unix::net::UnixListener;
use std::path::{Component, Path, PathBuf};

use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};
use nix::sys::stat::{Mode, SFlag, fstat, mkdirat};

/// The page cache keeps a file in folios as large as its writes, up to 2 MB, and a page fault maps a
/// whole folio. Larger writes would keep most of a newly installed binary resident.
const WRITE_BYTES: usize = 64 << 10;

/// Numeric user and group IDs.
pub type Owner = (u32, u32);

/// Creates and locks the file at `path`, and writes this process's ID to it. The lock lasts until
/// the file is dropped. Returns `None` if another process holds it.
pub fn try_lock_file(path: &Path) -> io::Result<Option<File>> {
    let mut file = File::options().create(true).truncate(false).write(true).open(path)?;
    match file.try_lock() {
        Ok(()) => {
            // The PID is only informational, so a full disk must not prevent startup.
            let pid_written = file.set_len(0).and_then(|()| write!(file, "{}", std::process::id()));
            pid_written.unwrap_or_default();
            Ok(Some(file))
        }
        Err(std::fs::TryLockError::WouldBlock) => Ok(None),
        Err(std::fs::TryLockError::Error(error)) => Err(error),
    }
}

/// Atomically replaces `path` with `bytes` and the given mode. Readers see either the old or the
/// new content, also after a power loss. The directory must exist.
pub fn write_atomic(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let name = path.file_name().ok_or_else(|| io::Error::other("path has no file name"))?;
    let mut temporary = name.to_os_string();
    temporary.push(format!(".{}.tmp", std::process::id()));
    let temporary = path.with_file_name(temporary);
    let written =
        write_synced(&temporary, bytes, mode).and_then(|()| std::fs::rename(&temporary, path));
    if written.is_err() {
        // The temporary name is unique to this process, so it is safe to remove.
        std::fs::remove_file(&temporary).unwrap_or_default();
    }
    written?;
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => File::open(parent)?.sync_all(),
        Some(_) | None => Ok(()),
    }
}

/// Removes the file at `path` and any temporary files left by an interrupted [`write_atomic`]. A
/// missing file is not an error.
pub fn remove_with_temporaries(path: &Path) -> io::Result<()> {
    if let (Some(dir), Some(name)) = (path.parent(), path.file_name()) {
        let unfinished = [name.as_encoded_bytes(), b"."].concat();
        for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
            let other = entry.file_name();
            let other = other.as_encoded_bytes();
            if other.starts_with(&unfinished) && other.ends_with(b".tmp") {
                std::fs::remove_file(entry.path()).unwrap_or_default();
            }
        }
    }
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Err(_) | Ok(()) => Ok(()),
    }
}

fn write_synced(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let mut file =
        OpenOptions::new().write(true).create(true).truncate(true).mode(mode).open(path)?;
    bytes.chunks(WRITE_BYTES).try_for_each(|chunk| file.write_all(chunk))?;
    file.sync_data()
}

/// Pads the write-ahead log of the SQLite database at `path` with zeros up to `length` bytes.
/// SQLite treats the zeros as the end of the log.
///
/// Growing a file needs a metadata commit, which doubles the sync time. The preallocated space also
/// stays writable when the disk is full.
pub fn preallocate_wal(path: &Path, length: u64) -> io::Result<()> {
    let mut wal = path.as_os_str().to_owned();
    wal.push("-wal");
    let mut wal = OpenOptions::new().append(true).open(wal)?;
    let missing = length.saturating_sub(wal.metadata()?.len());
    let missing = usize::try_from(missing).map_err(io::Error::other)?;
    // `io::repeat` would refill its buffer byte by byte for each write.
    let zeros = vec![0; 64 << 10];
    let mut parts = (0..missing).step_by(zeros.len());
    parts.try_for_each(|done| wal.write_all(&zeros[..zeros.len().min(missing - done)]))
}

/// Returns the bytes available on the file system of `path`: 0 if it is read-only, and `None` if
/// unknown.
pub fn free_bytes(path: &Path) -> Option<u64> {
    // Some file systems report a size of zero.
    let stat = nix::sys::statvfs::statvfs(path).ok().filter(|stat| stat.blocks() > 0)?;
    if stat.flags().contains(nix::sys::statvfs::FsFlags::ST_RDONLY) {
        return Some(0);
    }
    Some(stat.blocks_available().saturating_mul(stat.fragment_size()))
}

/// Creates an unlinked temporary file in `dir`, which is freed when closed.
pub fn anonymous_file(dir: &Path) -> io::Result<File> {
    let path = dir.join(format!(".{:016x}.tmp", super::ids::random_u64()));
    let mut options = OpenOptions::new();
    let file = options.read(true).write(true).create_new(true).mode(0o600).open(&path)?;
    std::fs::remove_file(&path)?;
    Ok(file)
}

/// Opens `path` as if `root` were `/` (`RESOLVE_IN_ROOT` of openat2(2)). Symlinks and `..` cannot
/// escape, and magic links in `/proc` are rejected. Use it for paths that a task can write.
pub fn open_in_root(root: impl AsFd, path: &Path, flags: OFlag, mode: Mode) -> io::Result<OwnedFd> {
    open_resolved(
        root,
        path,
        flags,
        mode,
        ResolveFlag::RESOLVE_IN_ROOT | ResolveFlag::RESOLVE_NO_MAGICLINKS,
    )
}

/// Opens `path` below `root`, and fails if any component would escape (`RESOLVE_BENEATH` of
/// openat2(2)).
pub fn open_beneath(root: impl AsFd, path: &Path, flags: OFlag, mode: Mode) -> io::Result<OwnedFd> {
    open_resolved(
        root,
        path,
        flags,
        mode,
        ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_MAGICLINKS,
    )
}

/// Reopens an `O_PATH` descriptor if it refers to a regular file. Opening a device can have side
/// effects: a watchdog would start and later reboot the host.
pub fn reopen_regular_file(path_fd: impl AsFd, flags: OFlag) -> io::Result<OwnedFd> {
    if SFlag::from_bits_truncate(fstat(&path_fd)?.st_mode) & SFlag::S_IFMT != SFlag::S_IFREG {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "not a regular file"));
    }
    let path = format!("/proc/self/fd/{}", path_fd.as_fd().as_raw_fd());
    Ok(nix::fcntl::open(path.as_str(), flags | OFlag::O_CLOEXEC, Mode::empty())?)
}

/// Replaces the misleading `EXDEV` message from [`open_beneath`], which mentions devices, with a
/// clear one.
pub fn explain_escape(error: io::Error) -> io::Error {
    match error.raw_os_error() {
        Some(libc::EXDEV) => io::Error::other("path escapes the task's directory"),
        _ => error,
    }
}

/// Treatment of a path that would escape its root directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resolve {
    /// Reject the path.
    Beneath,
    /// Resolve the path as if the directory were `/`.
    InRoot,
}

/// Creates a directory and its parents below `root`, without escaping it.
pub fn make_dirs(root: BorrowedFd<'_>, path: &Path, resolve: Resolve) -> io::Result<()> {
    let walk = |path: &Path| {
        let flags = OFlag::O_PATH | OFlag::O_DIRECTORY;
        match resolve {
            Resolve::Beneath => open_beneath(root, path, flags, Mode::empty()),
            Resolve::InRoot => open_in_root(root, path, flags, Mode::empty()),
        }
    };
    let mut parent = root.try_clone_to_owned()?;
    let mut so_far = PathBuf::new();
    for part in path.components() {
        let Component::Normal(name) = part else { continue };
        so_far.push(name);
        parent = match walk(&so_far) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                mkdirat(&parent, name, Mode::from_bits_truncate(0o755))?;
                walk(&so_far)?
            }
            opened => opened?,
        };
    }
    Ok(())
}

/// Binds a Unix socket in `dir` through its descriptor, because the directory's path may exceed the
/// length limit of socket addresses.
pub fn listen_in(dir: impl AsFd, name: &str) -> io::Result<UnixListener> {
    UnixListener::bind(format!("/proc/self/fd/{}/{name}", dir.as_fd().as_raw_fd()))
}

fn open_resolved(
    root: impl AsFd,
    path: &Path,
    flags: OFlag,
    mode: Mode,
    resolve: ResolveFlag,
) -> io::Result<OwnedFd> {
    let how = OpenHow::new().flags(flags | OFlag::O_CLOEXEC).mode(mode).resolve(resolve);
    loop {
        match openat2(root.as_fd(), path, how) {
            // `EAGAIN` means that a rename raced with the path lookup.
            Err(nix::errno::Errno::EAGAIN | nix::errno::Errno::EINTR) => {}
            Ok(fd) => return Ok(fd),
            Err(errno) => return Err(errno.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn symlink_cannot_escape_the_root() {
        let dir = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("/etc/hostname", dir.path().join("link")).unwrap();
        std::fs::create_dir(dir.path().join("etc")).unwrap();
        std::fs::write(dir.path().join("etc/hostname"), "inside").unwrap();
        let root = File::open(dir.path()).unwrap();
        let fd = open_in_root(&root, Path::new("link"), OFlag::O_RDONLY, Mode::empty()).unwrap();
        assert_eq!(io::read_to_string(File::from(fd)).unwrap(), "inside");
        assert!(open_beneath(&root, Path::new("link"), OFlag::O_RDONLY, Mode::empty()).is_err());
        assert!(open_beneath(&root, Path::new("../x"), OFlag::O_RDONLY, Mode::empty()).is_err());
    }

    #[test]
    fn only_regular_files_are_reopened() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("file"), "text").unwrap();
        nix::unistd::mkfifo(&dir.path().join("pipe"), Mode::S_IRWXU).unwrap();
        let root = File::open(dir.path()).unwrap();
        let open = |name: &str| {
            let path_fd = open_beneath(&root, Path::new(name), OFlag::O_PATH, Mode::empty())?;
            reopen_regular_file(path_fd, OFlag::O_RDONLY)
        };
        assert_eq!(io::read_to_string(File::from(open("file").unwrap())).unwrap(), "text");
        assert_eq!(open("pipe").unwrap_err().to_string(), "not a regular file");
    }

    #[test]
    fn an_atomic_write_replaces_the_file_and_leaves_nothing_else() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        write_atomic(&path, b"one", 0o600).unwrap();
        write_atomic(&path, b"two", 0o600).unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), b"two");
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn removal_includes_leftover_temporaries() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["file", "file.17.tmp", "file.of.another", "files.17.tmp"] {
            std::fs::write(dir.path().join(name), name).unwrap();
        }
        for _ in 0..2 {
            remove_with_temporaries(&dir.path().join("file")).unwrap();
            let left = std::fs::read_dir(dir.path()).unwrap();
            let mut left: Vec<_> = left.map(|entry| entry.unwrap().file_name()).collect();
            left.sort();
            assert_eq!(left, ["file.of.another", "files.17.tmp"]);
        }
    }
}

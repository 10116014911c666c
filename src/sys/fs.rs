//! ◇ Files: atomic replacement, and opening what somebody hostile may have prepared.

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt as _;
use std::os::unix::net::UnixListener;
use std::path::{Component, Path, PathBuf};

use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};
use nix::sys::stat::{Mode, SFlag, fstat, mkdirat};

/// A user and a group, by number.
pub type Owner = (u32, u32);

/// Makes the file at `path` and holds it, with this process's id in it, until what is returned is dropped; none while another
/// process holds it.
pub fn hold(path: &Path) -> io::Result<Option<File>> {
    let mut file = File::options().create(true).truncate(false).write(true).open(path)?;
    match file.try_lock() {
        Ok(()) => {
            // For people only; a full disk keeps nobody from starting.
            let noted = file.set_len(0).and_then(|()| write!(file, "{}", std::process::id()));
            noted.unwrap_or_default();
            Ok(Some(file))
        }
        Err(std::fs::TryLockError::WouldBlock) => Ok(None),
        Err(std::fs::TryLockError::Error(error)) => Err(error),
    }
}

/// Replaces `path` by `bytes` with the given mode: readers see the old or the new file, never a part, and
/// after a power cut one of the two is there. The directory must exist.
pub fn write_atomic(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let name = path.file_name().ok_or_else(|| io::Error::other("path has no file name"))?;
    let mut temporary = name.to_os_string();
    temporary.push(format!(".{}.tmp", std::process::id()));
    let temporary = path.with_file_name(temporary);
    let written =
        write_synced(&temporary, bytes, mode).and_then(|()| std::fs::rename(&temporary, path));
    if written.is_err() {
        // The name is ours alone; what is left of a failed attempt is of no use to anybody.
        std::fs::remove_file(&temporary).unwrap_or_default();
    }
    written?;
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => File::open(parent)?.sync_all(),
        Some(_) | None => Ok(()),
    }
}

/// Removes the file at `path`, and what is left of every [`write_atomic`] of it whose process was killed. That the file is not there is
/// no error.
pub fn remove_written(path: &Path) -> io::Result<()> {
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
    file.write_all(bytes)?;
    file.sync_data()
}

/// Fills the write-ahead log of the SQLite database at `path` with zeros up to `length`; they end it as the end of the file would.
/// Where a file grows, the file system has to commit that too, and a sync takes twice as long; and this much can still be written
/// when the disk is full.
pub fn stretch_wal(path: &Path, length: u64) -> io::Result<()> {
    let mut wal = path.as_os_str().to_owned();
    wal.push("-wal");
    let mut wal = OpenOptions::new().append(true).open(wal)?;
    let missing = length.saturating_sub(wal.metadata()?.len());
    let missing = usize::try_from(missing).map_err(io::Error::other)?;
    // Not `io::repeat`, which fills its buffer anew for each write, byte by byte.
    let zeros = vec![0; 64 << 10];
    let mut parts = (0..missing).step_by(zeros.len());
    parts.try_for_each(|done| wal.write_all(&zeros[..zeros.len().min(missing - done)]))
}

/// Bytes that may still be written where `path` is, none at all on a disk that takes no writes; nothing when that cannot be found out.
pub fn room(path: &Path) -> Option<u64> {
    // Some file systems do not know how large they are.
    let stat = nix::sys::statvfs::statvfs(path).ok().filter(|stat| stat.blocks() > 0)?;
    if stat.flags().contains(nix::sys::statvfs::FsFlags::ST_RDONLY) {
        return Some(0);
    }
    Some(stat.blocks_available().saturating_mul(stat.fragment_size()))
}

/// A file in `dir` that nobody else can find, and that is gone when it is closed.
pub fn unnamed(dir: &Path) -> io::Result<File> {
    let path = dir.join(format!(".{:016x}.tmp", super::ids::random_u64()));
    let mut options = OpenOptions::new();
    let file = options.read(true).write(true).create_new(true).mode(0o600).open(&path)?;
    std::fs::remove_file(&path)?;
    Ok(file)
}

/// Opens `path` below `root` as if `root` were `/`: symbolic links and `..` cannot lead out of it, and magic
/// links of /proc are refused (openat2(2), `RESOLVE_IN_ROOT`). For paths that a task can write.
pub fn open_in_root(root: impl AsFd, path: &Path, flags: OFlag, mode: Mode) -> io::Result<OwnedFd> {
    open_resolved(
        root,
        path,
        flags,
        mode,
        ResolveFlag::RESOLVE_IN_ROOT | ResolveFlag::RESOLVE_NO_MAGICLINKS,
    )
}

/// Opens `path` below `root` and fails when any part of it would lead out (openat2(2), `RESOLVE_BENEATH`).
pub fn open_beneath(root: impl AsFd, path: &Path, flags: OFlag, mode: Mode) -> io::Result<OwnedFd> {
    open_resolved(
        root,
        path,
        flags,
        mode,
        ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_MAGICLINKS,
    )
}

/// Opens what was found with `O_PATH`, if it is a regular file. To open a device may be to use it: a watchdog starts, and then ends
/// the machine.
pub fn open_found(found: impl AsFd, flags: OFlag) -> io::Result<OwnedFd> {
    if SFlag::from_bits_truncate(fstat(&found)?.st_mode) & SFlag::S_IFMT != SFlag::S_IFREG {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "it is not a file"));
    }
    let path = format!("/proc/self/fd/{}", found.as_fd().as_raw_fd());
    Ok(nix::fcntl::open(path.as_str(), flags | OFlag::O_CLOEXEC, Mode::empty())?)
}

/// An error of [`open_beneath`] in words for people: the kernel's say something of devices.
pub fn explained(error: io::Error) -> io::Error {
    match error.raw_os_error() {
        Some(libc::EXDEV) => io::Error::other("it leads out of the task's directory"),
        _ => error,
    }
}

/// What becomes of a path that would lead out of its directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resolve {
    /// It is refused.
    Beneath,
    /// The directory is `/` to it.
    InRoot,
}

/// Makes a directory and its parents below `root`, without being led out of it.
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

/// A socket in a directory whose path may be longer than the addresses of sockets are: bound through its descriptor.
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
            // The kernel asks to try again when a rename raced with the walk.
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
    fn a_link_cannot_lead_out_of_the_root() {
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
    fn only_a_file_is_opened_to_be_read() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("file"), "text").unwrap();
        nix::unistd::mkfifo(&dir.path().join("pipe"), Mode::S_IRWXU).unwrap();
        let root = File::open(dir.path()).unwrap();
        let open = |name: &str| {
            let found = open_beneath(&root, Path::new(name), OFlag::O_PATH, Mode::empty())?;
            open_found(found, OFlag::O_RDONLY)
        };
        assert_eq!(io::read_to_string(File::from(open("file").unwrap())).unwrap(), "text");
        assert_eq!(open("pipe").unwrap_err().to_string(), "it is not a file");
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
    fn a_file_goes_with_what_killed_writers_left_of_it() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["file", "file.17.tmp", "file.of.another", "files.17.tmp"] {
            std::fs::write(dir.path().join(name), name).unwrap();
        }
        for _ in 0..2 {
            remove_written(&dir.path().join("file")).unwrap();
            let left = std::fs::read_dir(dir.path()).unwrap();
            let mut left: Vec<_> = left.map(|entry| entry.unwrap().file_name()).collect();
            left.sort();
            assert_eq!(left, ["file.of.another", "files.17.tmp"]);
        }
    }
}

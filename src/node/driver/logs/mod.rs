//! Task log files: written with rotation and read as one stream.
//!
//! As in Nomad, a task's output goes to `<task>.stdout.<n>` and `<task>.stderr.<n>` in the
//! allocation's log directory. `n` only increases, and the oldest files are deleted.
//!
//! - [`rotate`]: the rotation policy and the writer used by the shim. Needs no thread or runtime.
//! - [`follow`]: reads across files from either end and waits for more with inotify.
//! - [`times`]: an index of the times of writes.
//! - [`merged`]: reads both streams as lines with times.
//!
//! Tasks may be able to write to the log directory, so every open rejects symlinks and non-regular
//! files. The client supplies the directory, authorizes readers and signals when a task has exited.

pub mod follow;
pub mod merged;
pub mod rotate;
pub mod times;

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::{OFlag, openat};
use nix::sys::stat::{FileStat, Mode, fstat};
use stead_sys::fs::reopen_regular_file;

/// A task's output stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Stream {
    Stdout,
    Stderr,
}

impl Stream {
    /// Returns the name used in file names and in the API's `type` parameter.
    pub fn name(self) -> &'static str {
        match self {
            Self::Stdout => "stdout",
            Self::Stderr => "stderr",
        }
    }

    /// Returns the file name prefix of this stream for `task`.
    pub fn prefix(self, task: &str) -> String {
        format!("{task}.{}", self.name())
    }
}

/// Opens the log directory, which must not be a symlink.
pub(crate) fn open_dir(path: &Path) -> io::Result<OwnedFd> {
    let flags = OFlag::O_DIRECTORY | OFlag::O_RDONLY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    Ok(nix::fcntl::open(path, flags, Mode::empty())?)
}

/// Deletes the logs of a task that has no process.
pub fn remove(path: &Path, task: &str) -> io::Result<()> {
    for dir in std::iter::once(open_dir(path)?).chain(open_dir(&times::dir(path))) {
        for prefix in [Stream::Stdout, Stream::Stderr].map(|stream| stream.prefix(task)) {
            for index in indexes(&dir, &prefix)? {
                let name = format!("{prefix}.{index}");
                nix::unistd::unlinkat(
                    &dir,
                    name.as_str(),
                    nix::unistd::UnlinkatFlags::NoRemoveDir,
                )?;
            }
        }
    }
    Ok(())
}

/// Opens a regular file in the log directory. Rejects symlinks, hard links, FIFOs and devices.
fn open_file(dir: impl AsFd, name: &str, flags: OFlag) -> io::Result<(OwnedFd, FileStat)> {
    let base_flags = OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    let fd = match openat(&dir, name, base_flags | OFlag::O_PATH, Mode::empty()) {
        Ok(found) => reopen_regular_file(found, flags - OFlag::O_CREAT)?,
        Err(Errno::ENOENT) if flags.contains(OFlag::O_CREAT) => {
            openat(&dir, name, base_flags | flags | OFlag::O_EXCL, Mode::from_bits_truncate(0o644))?
        }
        Err(errno) => return Err(errno.into()),
    };
    let stat = fstat(&fd)?;
    if stat.st_nlink > 1 {
        return Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            "the log file has multiple hard links",
        ));
    }
    Ok((fd, stat))
}

/// Returns the file indexes of one stream in ascending order.
pub(crate) fn indexes(dir: impl AsFd, prefix: &str) -> io::Result<Vec<u64>> {
    let fd = dir.as_fd().try_clone_to_owned()?;
    let mut listing = nix::dir::Dir::from_fd(openat(
        fd,
        ".",
        OFlag::O_DIRECTORY | OFlag::O_RDONLY | OFlag::O_CLOEXEC,
        Mode::empty(),
    )?)?;
    let mut found: Vec<u64> = listing
        .iter()
        .flatten()
        .filter_map(|entry| {
            let name = entry.file_name().to_str().ok()?;
            let digits = name.strip_prefix(prefix)?.strip_prefix('.')?;
            digits.bytes().all(|byte| byte.is_ascii_digit()).then(|| digits.parse().ok())?
        })
        .collect();
    found.sort_unstable();
    Ok(found)
}

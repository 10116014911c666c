//! Keeps a read-only `rslave` bind mount in step with the host.
//!
//! The kernel propagates a mount with its original flags, so a filesystem that the host mounts
//! later would be writable in the container. Such a bind mount is therefore private, and the shim
//! does the propagation: when its mount table changes, it attaches a read-only copy of each new
//! mount in the container, and detaches the copies of mounts that are gone.

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _};
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};
use nix::mount::{MntFlags, umount2};
use nix::sched::{CloneFlags, setns};
use nix::sys::wait::{WaitStatus, waitpid};
use nix::unistd::{ForkResult, fchdir, fork};
use serde::{Deserialize, Serialize};
use stead_sys::sort::Order as _;

use super::rootfs;
use crate::shim::state_files::StateDir;

const MOUNT_TABLE: &str = "/proc/self/mountinfo";
/// Holds the binds in the task's state directory, so that an adopting shim can continue.
const STATE_FILE: &str = "mirrored.json";

/// A mount at or under the source of a bind mount.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Submount {
    /// Relative to the source. Empty for a mount on the source itself.
    path: PathBuf,
    /// Device number and root directory of the filesystem.
    identity: String,
}

/// A read-only bind mount that follows the host.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct MirroredBind {
    /// Host path, without symlinks.
    source: PathBuf,
    /// Path in the container, without symlinks.
    target: PathBuf,
    /// Relative paths that do not follow the host.
    excluded: Vec<PathBuf>,
    mounts: Vec<Submount>,
    /// Number of copies attached on the target itself. The bind mount below them is never detached.
    stacked: u8,
}

impl MirroredBind {
    /// Records the current mounts under the opened `source`. Call it before making the bind mount.
    pub(super) fn new(source: &OwnedFd, target: &Path) -> io::Result<Self> {
        let source = fs::read_link(format!("/proc/self/fd/{}", source.as_raw_fd()))?;
        let mounts = submounts(&String::from_utf8_lossy(&fs::read(MOUNT_TABLE)?), &source);
        Ok(Self { source, target: target.to_owned(), excluded: Vec::new(), mounts, stacked: 0 })
    }

    /// Applies the changes since the last call. Returns whether there were any.
    fn update(&mut self, table: &str, task: BorrowedFd<'_>) -> io::Result<bool> {
        let now = submounts(table, &self.source);
        let is_followed = |path: &PathBuf| !self.excluded.iter().any(|top| path.starts_with(top));
        let (mut removed, mut added) = changes(&self.mounts, &now);
        removed.retain(is_followed);
        added.retain(is_followed);
        if removed.is_empty() && added.is_empty() {
            return Ok(false);
        }
        self.stacked = in_child(|| self.apply(&removed, &added, task))?;
        self.mounts = now;
        Ok(true)
    }

    /// Enters the task's mount namespace and changes its mounts. Returns the new value of
    /// `stacked`. A mount that fails is skipped, which leaves it invisible to the task.
    fn apply(&self, removed: &[PathBuf], added: &[PathBuf], task: BorrowedFd<'_>) -> u8 {
        let copy = |path: &Path| rootfs::read_only_copy(&open_exact(&join(&self.source, path))?);
        let copies: Vec<_> = added.iter().map(|path| (path, copy(path))).collect();
        let mut stacked = self.stacked;
        if setns(task, CloneFlags::CLONE_NEWNS).is_err() {
            return stacked;
        }
        for path in removed {
            let is_target = path.as_os_str().is_empty();
            if (!is_target || stacked > 0) && detach(&join(&self.target, path)).is_ok() {
                stacked -= u8::from(is_target);
            }
        }
        for (path, copy) in copies {
            let attached = copy.and_then(|copy| {
                rootfs::attach_on(&copy, open_exact(&join(&self.target, path))?.as_fd())
            });
            if attached.is_ok() && path.as_os_str().is_empty() {
                stacked = stacked.saturating_add(1);
            }
        }
        stacked
    }
}

/// Stores `binds` for [`MountMirror::open`]. `targets` are those of all the task's mounts.
pub(super) fn save(
    mut binds: Vec<MirroredBind>,
    targets: &[PathBuf],
    root: &Path,
    state: &Path,
) -> io::Result<()> {
    if binds.is_empty() {
        return Ok(());
    }
    let (root, own_mounts) = (rootfs::open_dir(root)?, state.canonicalize()?);
    for bind in &mut binds {
        let nested = targets.iter().filter_map(|other| other.strip_prefix(&bind.target).ok());
        let excluded = nested.chain(own_mounts.strip_prefix(&bind.source).ok());
        bind.excluded =
            excluded.filter(|path| !path.as_os_str().is_empty()).map(Path::to_owned).collect();
        bind.target = rootfs::resolve_symlinks(root.as_fd(), &bind.target)?;
    }
    StateDir::new(state).replace(STATE_FILE, &binds)
}

/// The mirrored binds of one task, and the mount table that they follow.
#[derive(Debug)]
pub(crate) struct MountMirror {
    binds: Vec<MirroredBind>,
    table: File,
    state_dir: StateDir,
}

impl MountMirror {
    /// Returns `None` if the task has no such bind mounts.
    pub(crate) fn open(state_dir: &StateDir) -> Option<Self> {
        let binds = state_dir.read(STATE_FILE).ok()?;
        Some(Self { binds, table: File::open(MOUNT_TABLE).ok()?, state_dir: state_dir.clone() })
    }

    /// Returns a descriptor that reports `POLLPRI` when the mount table changes.
    pub(crate) fn fd(&self) -> BorrowedFd<'_> {
        self.table.as_fd()
    }

    /// Updates the mounts of the container whose main process is the pidfd `task`.
    pub(crate) fn update(&mut self, task: BorrowedFd<'_>) -> io::Result<()> {
        let mut table = Vec::new();
        self.table.rewind()?;
        self.table.read_to_end(&mut table)?;
        let table = String::from_utf8_lossy(&table);
        let mut has_changed = false;
        for bind in &mut self.binds {
            has_changed |= bind.update(&table, task)?;
        }
        if has_changed { self.state_dir.replace(STATE_FILE, &self.binds) } else { Ok(()) }
    }
}

/// Joins without the trailing slash that an empty `path` would add.
fn join(base: &Path, path: &Path) -> PathBuf {
    base.components().chain(path.components()).collect()
}

/// Opens `path` without following any symlink, because the task may be able to plant one.
pub(super) fn open_exact(path: &Path) -> io::Result<OwnedFd> {
    let how = OpenHow::new()
        .flags(OFlag::O_PATH | OFlag::O_CLOEXEC)
        .resolve(ResolveFlag::RESOLVE_NO_SYMLINKS);
    Ok(openat2(nix::fcntl::AT_FDCWD, path, how)?)
}

pub(super) fn detach(path: &Path) -> io::Result<()> {
    let (parent, name) = path.parent().zip(path.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
    fchdir(open_exact(parent)?)?;
    Ok(umount2(name, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW)?)
}

/// Runs `work` in a child process, so that the shim never leaves its own mount namespace.
#[expect(unsafe_code, reason = "fork(2) and _exit(2)")]
fn in_child(work: impl FnOnce() -> u8) -> io::Result<u8> {
    // SAFETY: the shim is single-threaded, so the child is not limited to async-signal-safe calls.
    match unsafe { fork() }? {
        ForkResult::Child => {
            let code = work();
            // SAFETY: exits without running the destructors, which belong to the parent.
            unsafe { libc::_exit(code.into()) }
        }
        ForkResult::Parent { child } => match waitpid(child, None)? {
            WaitStatus::Exited(_, code) => u8::try_from(code).map_err(io::Error::other),
            status => Err(io::Error::other(format!("the mount helper failed: {status:?}"))),
        },
    }
}

/// Returns the mounts at or under `source` in a `proc_pid_mountinfo(5)` table.
fn submounts(table: &str, source: &Path) -> Vec<Submount> {
    let parse = |line: &str| {
        let mut fields = line.split(' ').skip(2);
        let (device, root, point) = (fields.next()?, fields.next()?, fields.next()?);
        // The kernel escapes exactly these characters. The backslash must come last.
        let point = point.replace("\\040", " ").replace("\\011", "\t").replace("\\012", "\n");
        let point = PathBuf::from(point.replace("\\134", "\\"));
        let path = point.strip_prefix(source).ok()?.to_owned();
        Some(Submount { path, identity: format!("{device} {root}") })
    };
    table.lines().filter_map(parse).collect()
}

/// Returns the paths to unmount, children first, and the paths to mount, parents first.
fn changes(before: &[Submount], now: &[Submount]) -> (Vec<PathBuf>, Vec<PathBuf>) {
    let mut removed: Vec<&Submount> = before.iter().collect();
    let mut added = Vec::new();
    for mount in now {
        match removed.iter().position(|known| *known == mount) {
            Some(at) => drop(removed.swap_remove(at)),
            None => added.push(mount.path.clone()),
        }
    }
    let mut removed: Vec<PathBuf> = removed.into_iter().map(|mount| mount.path.clone()).collect();
    removed.order_by(|one, other| other.cmp(one));
    added.sort();
    (removed, added)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mounts(points: &[(&str, &str)]) -> Vec<Submount> {
        let line = |(device, point): &(&str, &str)| format!("1 1 {device} / {point} rw - x x rw");
        submounts(&points.iter().map(line).collect::<Vec<_>>().join("\n"), Path::new("/mnt"))
    }

    #[test]
    fn only_mounts_under_the_source_count() {
        let found =
            mounts(&[("8:1", "/"), ("8:2", "/mnt"), ("8:3", "/mnt2"), ("8:4", "/mnt/a\\040b")]);
        let paths: Vec<_> = found.iter().map(|mount| mount.path.to_str().unwrap()).collect();
        assert_eq!(paths, ["", "a b"]);
    }

    #[test]
    fn changes_are_ordered_by_depth() {
        let before = mounts(&[("0:1", "/mnt/a"), ("0:2", "/mnt/a/b"), ("0:3", "/mnt/kept")]);
        let now = mounts(&[("0:3", "/mnt/kept"), ("0:5", "/mnt/a/c"), ("0:4", "/mnt/a")]);
        let (removed, added) = changes(&before, &now);
        assert_eq!(removed, ["a/b", "a"].map(PathBuf::from));
        assert_eq!(added, ["a", "a/c"].map(PathBuf::from));
        assert_eq!(changes(&now, &now), (Vec::new(), Vec::new()));
    }
}

//! Replaces a bind-mounted socket in a running container. Runs in the agent.
//!
//! A bind mount refers to an inode, and a socket's inode cannot be bound again. A socket that the
//! previous agent served is therefore dead in the container until the new one is mounted in its place.

use std::io;
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::os::unix::fs::FileTypeExt as _;
use std::path::Path;

use nix::sched::{CloneFlags, setns, unshare};

use super::mount_mirror::{detach, open_exact};
use super::plan::MountPropagation;
use super::rootfs::{self, Access};

/// Mounts the socket `source` at `target` in the container whose main process is the pidfd `task`.
/// Blocks.
pub(crate) fn socket(task: BorrowedFd<'_>, source: &Path, target: &Path) -> io::Result<()> {
    let source = rootfs::open_trusted(source)?;
    let mount = rootfs::detached_bind(&source, Access::ReadOnly, MountPropagation::Private)?;
    // The thread cannot return to the agent's mount namespace, so it is not one of a pool.
    std::thread::scope(|scope| {
        let thread =
            std::thread::Builder::new().spawn_scoped(scope, || replace(task, &mount, target))?;
        thread.join().map_err(|_| io::Error::other("the mount thread panicked"))?
    })
}

fn replace(task: BorrowedFd<'_>, mount: &OwnedFd, target: &Path) -> io::Result<()> {
    // Only a thread with its own root and working directory can enter a mount namespace.
    unshare(CloneFlags::CLONE_FS)?;
    setns(task, CloneFlags::CLONE_NEWNS)?;
    let root = Path::new("/");
    let target = rootfs::resolve_symlinks(rootfs::open_dir(root)?.as_fd(), target)?;
    // The task controls the symlinks in the path, so no other kind of mount is detached.
    if rootfs::file_type(root, &target).is_some_and(|kind| kind.is_socket()) {
        detach(&target)?;
    }
    rootfs::attach_on(mount, open_exact(&target)?.as_fd())
}

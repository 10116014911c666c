//! Reduces the shim's mount namespace to the paths that libcontainer uses.
//!
//! The host has three mounts for each container. libcontainer copies the mount table, and parses it
//! once, plus once for each cgroup v1 controller. A shim that kept its own copy would also receive
//! every later mount of the host.
//!
//! ```text
//! host's namespace      HostNamespace::open
//! a copy of it          the root and the volumes are mounted, from any path of the host
//! the copy, reduced     libcontainer starts the container
//! host's namespace      the shim supervises the task, as an adopting shim does
//! ```
//!
//! The reduction only saves time, so a host or a path that does not allow it keeps the full copy.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::path::{Component, Path, PathBuf};
use std::sync::OnceLock;

use nix::fcntl::OFlag;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, setns};
use nix::sys::stat::Mode;
use nix::unistd::{chdir, chroot, fchdir, pivot_root};
use stead_sys::fs::open_in_root;

use super::rootfs;

const OWN_NAMESPACE: &str = "/proc/self/ns/mnt";
const KERNEL_DIRS: [&str; 3] = ["/dev", "/proc", "/sys"];

/// The reduced namespace and its root. They stay open until the shim exits, so that the task's exit
/// does not wait for its file systems to be unmounted.
static REDUCED: OnceLock<(File, OwnedFd)> = OnceLock::new();

/// The mount namespace in which the shim started.
#[derive(Debug)]
pub(crate) struct HostNamespace(File);

impl HostNamespace {
    /// Opens the current namespace. Returns `None` if the shim has to keep a full copy of it.
    pub(crate) fn open() -> io::Result<Option<Self>> {
        // In a user namespace, libcontainer binds each device from its path on the host.
        if stead_sys::user_namespace::is_active() {
            return Ok(None);
        }
        let (namespace, root) = (File::open(OWN_NAMESPACE)?, rootfs::open_dir(Path::new("/"))?);
        // A trial of the return, which needs `CAP_SYS_CHROOT` and would undo a chroot of the agent.
        if setns(&namespace, CloneFlags::CLONE_NEWNS).is_err() {
            return Ok(None);
        }
        fchdir(root)?;
        if std::env::current_dir().is_ok_and(|dir| dir == Path::new("/")) {
            return Ok(Some(Self(namespace)));
        }
        chroot(".")?;
        Ok(None)
    }

    /// Runs `start` with only `paths` and the kernel's file systems mounted, and then returns to the
    /// host's namespace. The caller must be in a copy of it. `root` is created as a mount point.
    pub(super) fn run_reduced<T>(
        self,
        root: &Path,
        paths: Vec<PathBuf>,
        start: impl FnOnce() -> T,
    ) -> io::Result<T> {
        if assemble(root, paths).and_then(|()| Ok(pivot_root(root, root)?)).is_err() {
            return Ok(start());
        }
        let started = detach_old_root().and_then(|()| {
            let started = start();
            // Opened only now, so that the container's process cannot inherit them.
            drop(REDUCED.set((File::open(OWN_NAMESPACE)?, rootfs::open_dir(Path::new("/"))?)));
            Ok(started)
        });
        setns(self.0, CloneFlags::CLONE_NEWNS)?;
        started
    }
}

/// Opens a directory among the mounts that this shim has made for its container.
pub(super) fn open_staged(dir: &Path) -> io::Result<OwnedFd> {
    match REDUCED.get() {
        Some((_, root)) => open_in_root(root, dir, OFlag::O_PATH, Mode::empty()),
        None => rootfs::open_dir(dir),
    }
}

/// Mounts a tmpfs at `root`, and each of `paths` with its submounts at the same path inside it.
fn assemble(root: &Path, mut paths: Vec<PathBuf>) -> io::Result<()> {
    // libcontainer uses the first mount of a cgroup v1 controller, and a volume can hold a
    // read-only copy of it.
    paths.splice(0..0, KERNEL_DIRS.map(PathBuf::from));
    let is_nested = |path: &Path| paths.iter().any(|top| top != path && path.starts_with(top));
    // `root` can be under one of the paths, so all are cloned before it is mounted.
    let mut trees = Vec::new();
    for path in paths.iter().filter(|path| !is_nested(path)) {
        let relative = path.strip_prefix("/").map_err(io::Error::other)?;
        if relative.components().any(|part| part == Component::ParentDir) {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        let tree = rootfs::clone_tree(rootfs::open_trusted(path)?.as_fd())?;
        trees.push((tree, root.join(relative), path.is_dir()));
    }
    fs::create_dir(root)?;
    rootfs::mount_staging_tmpfs(root)?;
    for (tree, point, is_dir) in trees {
        if is_dir {
            fs::create_dir_all(&point)?;
        } else {
            fs::create_dir_all(point.parent().unwrap_or(root))?;
            File::create_new(&point)?;
        }
        rootfs::attach(&tree, &point)?;
    }
    // A nested path can have a symlink to a directory that is not mounted here.
    let root = rootfs::open_dir(root)?;
    paths.iter().try_for_each(|it| open_in_root(&root, it, OFlag::O_PATH, Mode::empty()).map(drop))
}

/// Unmounts the previous root, which `pivot_root(2)` has stacked on the new one.
fn detach_old_root() -> io::Result<()> {
    // Unlike `/`, this path leads to the top of the stack.
    let (old_root, none) = ("/..", None::<&str>);
    // Keeps the unmount from propagating to the clones.
    mount(none, old_root, none, MsFlags::MS_REC | MsFlags::MS_SLAVE, none)?;
    umount2(old_root, MntFlags::MNT_DETACH)?;
    Ok(chdir("/")?)
}

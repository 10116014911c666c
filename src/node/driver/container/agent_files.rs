//! Hides the agent's configuration, credentials and data in the root of `exec` and `java` tasks.
//!
//! The agent lists the paths, and the shim covers those that the root's host directories contain.
//! Volumes are mounted later, and are not covered.

use std::collections::BTreeSet;
use std::io;
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use nix::fcntl::OFlag;
use nix::sys::stat::Mode;
use stead_sys::fs::open_in_root;
use stead_sys::mount_table::fd_path;

use super::chroot::{HOST_DIRS, host_dirs};
use super::plan::{ContainerPlan, MountPropagation};
use super::rootfs::{self, Access};
use crate::error::failed_to;

/// The service's own files, which are hidden whichever configuration this agent uses.
const STANDARD: [&str; 4] = [
    "/etc/stead",
    "/etc/default/stead",
    "/etc/systemd/system/stead.service",
    "/etc/systemd/system/stead.service.d",
];

static CONFIGURED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// Hides files and directories from the `exec` and `java` tasks that this process starts from now on.
pub fn hide_from_tasks(paths: impl IntoIterator<Item = PathBuf>) {
    let paths = paths.into_iter().filter_map(|path| std::path::absolute(path).ok());
    CONFIGURED.lock().unwrap_or_else(PoisonError::into_inner).extend(paths);
}

pub(crate) fn configured() -> BTreeSet<PathBuf> {
    CONFIGURED.lock().unwrap_or_else(PoisonError::into_inner).clone()
}

/// Covers the agent's files in `root` with empty ones.
pub(super) fn hide(plan: &ContainerPlan, root: &Path) -> Result<(), String> {
    let all = plan.extras.agent_files.iter().map(PathBuf::as_path).chain(STANDARD.map(Path::new));
    let mut hidden: BTreeSet<PathBuf> = all.filter_map(|path| path.canonicalize().ok()).collect();
    // With `-config /etc`, only the files that the agent reads are its own.
    hidden.retain(|path| !HOST_DIRS.iter().any(|dir| Path::new(dir).starts_with(path)));
    for (target, source) in host_dirs(plan) {
        // An entry of `chroot_env` that names one of the paths is the operator's choice.
        let source = source.canonicalize().ok().filter(|source| !hidden.contains(source));
        for rest in hidden.iter().filter_map(|path| path.strip_prefix(source.as_ref()?).ok()) {
            let path = target.join(rest);
            cover(root, &path).map_err(failed_to(format!("hide {}", path.display())))?;
        }
    }
    Ok(())
}

fn cover(root: &Path, path: &Path) -> io::Result<()> {
    let found = match open_in_root(rootfs::open_dir(root)?, path, OFlag::O_PATH, Mode::empty()) {
        // A directory above it is already covered.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        found => found?,
    };
    if fd_path(&found).is_dir() {
        return rootfs::mount_staging_tmpfs(&fd_path(&found));
    }
    let empty = rootfs::open_trusted(Path::new("/dev/null"))?;
    let empty = rootfs::detached_bind(&empty, Access::ReadOnly, MountPropagation::Private)?;
    rootfs::attach_on(&empty, found.as_fd())
}

//! Mounts the files of a container that does not run, for a copy. Runs in the exec helper.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::path::{Path, PathBuf};

use nix::fcntl::{Flock, FlockArg, OFlag};
use nix::mount::{MsFlags, mount};
use nix::sys::stat::Mode;
use stead_sys::fs::{Resolve, make_dirs, open_in_root};
use stead_sys::sort::Order as _;

use super::plan::{ContainerFlag, ContainerPlan};
use super::{rootfs, setup};
use crate::error::failed_to;
use crate::shim::state_files::StateDir;
use crate::{TaskContext, layer};

/// Locks a kept layer, which two overlays must not share. A start waits for the end of a copy.
pub(super) fn lock(layer: &Path) -> Result<Flock<File>, String> {
    let lock = |dir| Flock::lock(dir, FlockArg::LockExclusive).map_err(|(_, errno)| errno.into());
    File::open(layer).and_then(lock).map_err(failed_to("lock the container's files"))
}

/// Returns the container's root in a new mount namespace, and the lock to hold while it is mounted.
pub(crate) fn mount_files(
    plan: &ContainerPlan,
    context: &TaskContext,
) -> Result<(PathBuf, Flock<File>), String> {
    let layer = layer::dir(&context.dirs.state);
    let lock = lock(&layer)?;
    if StateDir::new(&context.dirs.state).has_shim() {
        return Err("the container is starting or stopping; hint: try again".to_owned());
    }
    let (root, mut mounts) = setup::stage_files(plan, context, &layer)?;
    mounts.order_by_key(|(_, target)| target.components().count());
    for (source, target) in mounts {
        bind(&root, &source, &target).map_err(failed_to(format!("mount {}", target.display())))?;
    }
    if plan.has(ContainerFlag::ReadonlyRootfs) {
        let (flags, none) =
            (MsFlags::MS_REMOUNT | MsFlags::MS_BIND | MsFlags::MS_RDONLY, None::<&str>);
        mount(none, &root, none, flags, none)
            .map_err(|it| failed_to("make the root read-only")(it.into()))?;
    }
    Ok((root, lock))
}

fn bind(root: &Path, source: &Path, target: &Path) -> io::Result<()> {
    let dir = rootfs::open_dir(root)?;
    let target = rootfs::resolve_symlinks(dir.as_fd(), target)?;
    let parent = target.parent().filter(|_| !source.is_dir());
    make_dirs(dir.as_fd(), parent.unwrap_or(&target), Resolve::InRoot)?;
    let point = open_in_root(&dir, &target, OFlag::O_PATH, Mode::empty())
        .or_else(|_| open_in_root(&dir, &target, OFlag::O_CREAT | OFlag::O_EXCL, Mode::S_IRUSR))?;
    let (path, none) = (format!("/proc/self/fd/{}", point.as_raw_fd()), None::<&str>);
    Ok(mount(Some(source), path.as_str(), none, MsFlags::MS_BIND | MsFlags::MS_REC, none)?)
}

//! Checks and removes the host's mounts under a plugin's directory. Each operation has a deadline,
//! because a volume's server may be unreachable.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::mount::{MntFlags, umount2};
use nix::sys::statfs::fstatfs;
use stead_sys::fs::{Resolve, make_dirs};
use stead_sys::mount_table::{self, Location};

use super::error::MountError;
use crate::volume::propagation::step;

/// Condition of a mount point.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MountState {
    Missing,
    Usable,
    /// Mounted but unusable, as a FUSE file system is after its process has exited.
    Broken,
}

/// Returns the kernel's boot ID.
pub(super) fn boot_id() -> Result<String, MountError> {
    let path = Path::new("/proc/sys/kernel/random/boot_id");
    Ok(fs::read_to_string(path).map_err(MountError::host("read", path))?.trim().to_owned())
}

/// Creates the directory `path` under the plugin's directory `base`.
pub(super) async fn create_dir(base: &Path, path: &Path) -> Result<(), MountError> {
    let failed = MountError::host("create", &base.join(path));
    let (base, path) = (base.to_owned(), path.to_owned());
    let create = move || {
        fs::create_dir_all(&base)?;
        make_dirs(File::open(&base)?.as_fd(), &path, Resolve::Beneath)
    };
    step(create).await.map_err(failed)
}

/// Returns the condition of a file system or block device at `path`.
pub(super) async fn state(path: PathBuf, is_block: bool) -> Result<MountState, MountError> {
    let failed = MountError::host("check", &path);
    step(move || inspect(&path, is_block)).await.map_err(failed)
}

fn inspect(path: &Path, is_block: bool) -> io::Result<MountState> {
    let file = match mount_table::open_without_symlinks(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(MountState::Missing),
        opened => File::from(opened?),
    };
    // A plugin may create the device node instead of mounting it.
    if is_block {
        let is_device = file.metadata()?.file_type().is_block_device();
        return Ok(if is_device { MountState::Usable } else { MountState::Missing });
    }
    if !Location::of(&file)?.is_mount_point() {
        return Ok(MountState::Missing);
    }
    Ok(match fstatfs(&file) {
        Err(Errno::ENOTCONN | Errno::ECONNABORTED | Errno::ESTALE) => MountState::Broken,
        Ok(_) | Err(_) => MountState::Usable,
    })
}

/// Returns whether `target` is a bind mount of the bare directory `staging`. A plugin does that when
/// it assumes that the volume is still staged.
pub(super) async fn binds_bare_dir(target: PathBuf, staging: PathBuf) -> Result<bool, MountError> {
    let failed = MountError::host("check", &target);
    let compare = move || {
        let identity = |path: &Path| fs::metadata(path).map(|one| (one.dev(), one.ino())).ok();
        let is_bare = inspect(&staging, false)? == MountState::Missing;
        Ok(is_bare && identity(&staging).is_some_and(|bare| Some(bare) == identity(&target)))
    };
    step(compare).await.map_err(failed)
}

/// Unmounts everything at and under `path`, and removes it if it is then empty. Fails if a mount is
/// busy, because a lazy unmount would leave the file system in use.
pub(super) async fn unmount(path: PathBuf) -> Result<(), MountError> {
    let failed = MountError::host("unmount", &path);
    let unmount = move || {
        for point in mount_table::points_under(&path)? {
            match umount2(&point, MntFlags::UMOUNT_NOFOLLOW) {
                Ok(()) | Err(Errno::EINVAL | Errno::ENOENT) => {}
                Err(errno) => return Err(errno.into()),
            }
        }
        // A directory with a plugin's own files stays. The target of a block device is a file.
        drop(fs::remove_dir(&path).or_else(|_| fs::remove_file(&path)));
        Ok(())
    };
    step(unmount).await.map_err(failed)
}

/// Like [`unmount`] for an allocation's mount point, and also removes its empty parents.
pub(super) async fn remove_target(target: PathBuf) -> Result<(), MountError> {
    unmount(target.clone()).await?;
    for parent in target.ancestors().skip(1).take(2) {
        // The allocation may have other volumes.
        drop(fs::remove_dir(parent));
    }
    Ok(())
}

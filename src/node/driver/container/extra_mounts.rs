//! Creates Podman's `tmpfs` mounts, and restricts the staged binds. Runs in the shim.
//!
//! libcontainer cannot fill a tmpfs from the image, so it is mounted in the shim's namespace and
//! bound like a directory.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use nix::fcntl::OFlag;
use nix::mount::{MsFlags, mount};
use nix::sys::stat::Mode;
use nix::sys::statvfs::statvfs;
use stead_sys::fs::open_in_root;

use super::extras::{Extras, Restriction, Tmpfs};
use super::rootfs::{self, Access};
use super::spec::Bind;
use crate::context::TaskContext;
use crate::error::failed_to;

/// The source, target and access mode of a mounted tmpfs.
type MountedTmpfs<'a> = (OwnedFd, &'a Path, Access);

/// Mounts each tmpfs.
pub(super) fn mount_tmpfs<'a>(
    extras: &'a Extras,
    context: &TaskContext,
    root: &Path,
) -> Result<Vec<MountedTmpfs<'a>>, String> {
    let (mut sources, mut copied) = (Vec::new(), 0_u64);
    let memory = context.resources.memory_limit();
    for (number, tmpfs) in extras.tmpfs.iter().enumerate() {
        let dir = tmpfs_dir(&context.dirs.state, number);
        let failed = || failed_to(format!("mount a tmpfs at {}", tmpfs.target.display()));
        let source = create(tmpfs, &dir, root, memory).map_err(failed())?;
        copied += used_bytes(&dir).map_err(failed())?;
        if memory.is_some_and(|limit| copied > limit) {
            let reason = "the image's files in all `tmpfs` entries exceed the task's memory limit";
            return Err(format!("{reason}; hint: raise `memory`, or add the option `notmpcopyup`"));
        }
        let access = if tmpfs.read_only { Access::ReadOnly } else { Access::ReadWrite };
        sources.push((source, tmpfs.target.as_path(), access));
    }
    Ok(sources)
}

/// Returns the mount point of a tmpfs in the shim's namespace.
pub(super) fn tmpfs_dir(state: &Path, number: usize) -> PathBuf {
    state.join(format!("tmpfs{number}"))
}

fn used_bytes(mount_point: &Path) -> io::Result<u64> {
    let stat = statvfs(mount_point)?;
    Ok(stat.blocks().saturating_sub(stat.blocks_free()) * stat.fragment_size())
}

fn create(tmpfs: &Tmpfs, dir: &Path, root: &Path, memory: Option<u64>) -> io::Result<OwnedFd> {
    fs::create_dir_all(dir)?;
    // The copy is not charged to the task's cgroup, so the task's limit caps it here.
    let size = memory.map_or_else(|| "size=50%".to_owned(), |bytes| format!("size={bytes}"));
    let options = format!("mode=700,{size}");
    mount(Some("tmpfs"), dir, Some("tmpfs"), MsFlags::empty(), Some(options.as_str()))?;
    let content = dir.join("content");
    let flags = OFlag::O_PATH | OFlag::O_DIRECTORY;
    match open_in_root(rootfs::open_dir(root)?, &tmpfs.target, flags, Mode::empty()) {
        Ok(image) if tmpfs.copies_image => {
            stead_sys::tree::copy(
                &PathBuf::from(format!("/proc/self/fd/{}/.", image.as_raw_fd())),
                &content,
            )?;
        }
        Ok(_) | Err(_) => {
            fs::create_dir(&content)?;
            fs::set_permissions(&content, Permissions::from_mode(0o1777))?;
        }
    }
    chown(&content, tmpfs.uid, tmpfs.gid)?;
    if let Some(mode) = tmpfs.mode {
        fs::set_permissions(&content, Permissions::from_mode(mode))?;
    }
    if !tmpfs.size_options.is_empty() {
        let (none, options) = (None::<&str>, tmpfs.size_options.join(","));
        mount(none, dir, none, MsFlags::MS_REMOUNT, Some(options.as_str())).map_err(|errno| {
            io::Error::other(format!("`{options}` is too small for the image's files: {errno}"))
        })?;
    }
    Ok(File::open(content)?.into())
}

/// Sets the restrictions on the staged sources, from which the container's mounts inherit them.
pub(super) fn restrict(extras: &Extras, binds: &[Bind]) -> Result<(), String> {
    for bind in binds {
        let Some(restrictions) = extras.restrictions.get(&bind.target) else { continue };
        let attributes = restrictions.iter().map(|restriction| match restriction {
            Restriction::Exec => libc::MOUNT_ATTR_NOEXEC,
            Restriction::Suid => libc::MOUNT_ATTR_NOSUID,
            Restriction::Dev => libc::MOUNT_ATTR_NODEV,
        });
        rootfs::open_trusted(&bind.source)
            .and_then(|staged| rootfs::set_attributes(&staged, attributes.sum(), 0))
            .map_err(failed_to(format!("set the mount options of {}", bind.target.display())))?;
    }
    Ok(())
}

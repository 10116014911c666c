//! Mounts image layers as an overlayfs root file system. Called by the container driver.
//!
//! mount(2) accepts one page of options, which about forty long layer paths would fill. Each
//! directory is therefore opened and passed as `/proc/self/fd/N`. That form is short, needs no
//! escaping, and avoids changing the working directory. The kernel resolves the paths during the
//! mount, so the descriptors can be closed afterwards.

use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::mount::{MntFlags, MsFlags, umount2};
use nix::sys::stat::Mode;

/// Maximum length of the mount options: one page, minus the terminating NUL.
const MAX_OPTIONS_BYTES: usize = 4095;

/// Failure to mount or unmount an overlay.
#[derive(Debug, thiserror::Error)]
pub enum OverlayError {
    #[error("an overlay needs at least one layer")]
    NoLayers,
    #[error("failed to prepare overlay directory `{path}`")]
    Directory {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("overlay of {layers} layers at `{target}` exceeds the kernel's limit on mount options")]
    TooMany { target: PathBuf, layers: usize },
    #[error("failed to mount overlay of {layers} layers at `{target}`")]
    Mount {
        target: PathBuf,
        layers: usize,
        #[source]
        source: io::Error,
    },
    #[error("failed to unmount overlay at `{target}`")]
    Unmount {
        target: PathBuf,
        #[source]
        source: io::Error,
    },
}

/// Mounts `layers` (base layer first) at `target`. Writes go to `upper`, which is given the owner
/// and mode of the image's root directory. `work` must be an empty directory on the same file
/// system as `upper`. All directories must exist.
pub fn mount(
    layers: &[PathBuf],
    upper: &Path,
    work: &Path,
    target: &Path,
) -> Result<(), OverlayError> {
    let top = layers.last().ok_or(OverlayError::NoLayers)?;
    let failed = |path: &Path, source| OverlayError::Directory { path: path.to_owned(), source };
    let metadata = std::fs::metadata(top).map_err(|error| failed(top, error))?;
    chown(upper, Some(metadata.uid()), Some(metadata.gid()))
        .and_then(|()| {
            std::fs::set_permissions(
                upper,
                std::fs::Permissions::from_mode(metadata.mode() & 0o7777),
            )
        })
        .map_err(|error| failed(upper, error))?;
    let (upper, work) = (directory(upper)?, directory(work)?);
    let opened =
        layers.iter().map(|layer| directory(layer)).collect::<Result<Vec<OwnedFd>, _>>()?;
    // `lowerdir` lists the topmost layer first.
    let lower: Vec<String> = opened.iter().rev().map(proc_fd_path).collect();
    let options = format!(
        "lowerdir={},upperdir={},workdir={}{}",
        lower.join(":"),
        proc_fd_path(&upper),
        proc_fd_path(&work),
        stead_sys::user_namespace::overlay_options()
    );
    if options.len() > MAX_OPTIONS_BYTES {
        return Err(OverlayError::TooMany { target: target.to_owned(), layers: layers.len() });
    }
    let (none, options) = (MsFlags::empty(), Some(options.as_str()));
    nix::mount::mount(Some("overlay"), target, Some("overlay"), none, options).map_err(|errno| {
        OverlayError::Mount {
            target: target.to_owned(),
            layers: layers.len(),
            source: errno.into(),
        }
    })
}

/// Unmounts `target` lazily: processes that still use the mount keep access. Succeeds if nothing is
/// mounted there.
pub fn unmount(target: &Path) -> Result<(), OverlayError> {
    match umount2(target, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW) {
        Ok(()) | Err(Errno::EINVAL | Errno::ENOENT) => Ok(()),
        Err(errno) => {
            Err(OverlayError::Unmount { target: target.to_owned(), source: errno.into() })
        }
    }
}

fn directory(path: &Path) -> Result<OwnedFd, OverlayError> {
    open(path, OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC, Mode::empty())
        .map_err(|errno| OverlayError::Directory { path: path.to_owned(), source: errno.into() })
}

fn proc_fd_path(directory: &OwnedFd) -> String {
    format!("/proc/self/fd/{}", directory.as_raw_fd())
}

//! A bind mount over `/dev`, with which a privileged container sees devices that are plugged in
//! later, and udev's symlinks such as `/dev/serial/by-id`.
//!
//! libcontainer would create and delete entries in the mounted directory, which is the host's. The
//! container process therefore attaches the mount itself, after libcontainer has set up `/dev`.

use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::path::{Path, PathBuf};

use super::rootfs;
use crate::error::failed_to;

/// Paths that remain the container's own. Its terminals work only with its own `devpts`.
const OWN_PATHS: [&str; 5] = ["/dev/pts", "/dev/ptmx", "/dev/console", "/dev/shm", "/dev/mqueue"];

#[derive(Debug)]
pub(crate) struct DevMount {
    /// Detached mount of the source.
    pub(super) tree: OwnedFd,
    /// Targets of the task's other mounts under `/dev`, parents first.
    pub(super) nested: Vec<PathBuf>,
}

impl DevMount {
    /// Mounts the source over `/dev`, and the previous mounts under `/dev` on top of it.
    pub(super) fn attach(&self) -> Result<(), String> {
        let own = OWN_PATHS.into_iter().map(Path::new).filter(|path| path.exists());
        let own = clone_all(own)?;
        let nested = clone_all(self.nested.iter().map(PathBuf::as_path))?;
        rootfs::attach(&self.tree, Path::new("/dev")).map_err(failed_to("mount /dev"))?;
        // A symlink is `/dev/ptmx`, which already leads into `/dev/pts`.
        let own = own.into_iter().filter(|(path, _)| path.exists() && !path.is_symlink());
        for (path, tree) in own.chain(nested) {
            rootfs::attach(&tree, path)
                .map_err(failed_to(format!("mount {} inside the mounted /dev", path.display())))?;
        }
        Ok(())
    }
}

fn clone_all<'a>(
    paths: impl Iterator<Item = &'a Path>,
) -> Result<Vec<(&'a Path, OwnedFd)>, String> {
    let clone = |path: &Path| -> io::Result<OwnedFd> {
        rootfs::clone_tree(rootfs::open_trusted(path)?.as_fd())
    };
    paths
        .map(|path| Ok((path, clone(path).map_err(failed_to(format!("keep {}", path.display())))?)))
        .collect()
}

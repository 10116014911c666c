//! Opens the sources of a container's image mounts and shared namespaces. Runs in the shim.

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use nix::fcntl::OFlag;
use nix::sys::stat::Mode;
use stead_sys::fs::open_in_root;

use super::compose_options::{ComposeOptions, ImageMount};
use super::peers;
use super::rootfs::{self, Access};
use crate::error::failed_to;

/// The source, target and access mode of a mount.
type OpenMount<'a> = (OwnedFd, &'a Path, Access);

/// Opens the source of each mount. Mount points are created in `stage`.
pub(super) fn open<'a>(
    options: &'a ComposeOptions,
    state: &Path,
    stage: &Path,
) -> Result<Vec<OpenMount<'a>>, String> {
    let mut sources = Vec::new();
    if let Some(peer) = &options.pid_peer {
        peers::stage_namespace(peer, "pid", state)
            .map_err(failed_to(format!("join the PID namespace of `{}`", peer.task)))?;
    }
    if let Some(peer) = &options.ipc_peer {
        let source = peers::stage_namespace(peer, "ipc", state)
            .and_then(|process| peers::shared_memory(process, &stage.join("shm")))
            .map_err(failed_to(format!("join the IPC namespace of `{}`", peer.task)))?;
        sources.push((source, Path::new("/dev/shm"), Access::ReadWrite));
    }
    for (index, image) in options.images.iter().enumerate() {
        let action = format!("mount /{} of image `{}`", image.subpath.display(), image.reference);
        let source = open_image(image, &stage.join(format!("image-{index}")));
        sources.push((source.map_err(failed_to(action))?, &*image.target, Access::ReadOnly));
    }
    Ok(sources)
}

fn open_image(image: &ImageMount, mount_point: &Path) -> io::Result<OwnedFd> {
    rootfs::read_only_overlay(&image.layers, mount_point)?;
    let path = Path::new(".").join(&image.subpath);
    open_in_root(rootfs::open_dir(mount_point)?, &path, OFlag::O_PATH, Mode::empty())
}

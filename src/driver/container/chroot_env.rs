//! Builds the root of an `exec` task from the agent's `chroot_env`. Runs in the shim.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use super::plan::MountPropagation;
use super::rootfs::{self, Access};
use crate::error::failed_to;

/// Files in `/etc` that the driver generates for every task.
const GENERATED_FILES: [&str; 3] = ["hostname", "hosts", "resolv.conf"];

/// Mounts a tmpfs at `root` with a read-only bind mount for each target and source in `paths`. As
/// in Nomad, a missing source is skipped.
pub(super) fn mount(root: &Path, paths: &BTreeMap<PathBuf, PathBuf>) -> Result<(), String> {
    rootfs::host_root(root, &[]).map_err(failed_to("create the root filesystem"))?;
    // A path below a bind mount could lead through one of the host's symlinks, and out of the root.
    let is_nested = |path: &Path| path.ancestors().skip(1).any(|above| paths.contains_key(above));
    for (target, source) in paths.iter().filter(|(target, _)| !is_nested(target)) {
        let mountpoint = root.join(target.strip_prefix("/").unwrap_or(target));
        bind(source, &mountpoint)
            .map_err(failed_to(format!("mount {} of `chroot_env`", source.display())))?;
    }
    for name in GENERATED_FILES {
        let (target, path) = (Path::new("/etc").join(name), root.join("etc").join(name));
        if !is_nested(&target) && !path.exists() {
            fs::create_dir_all(root.join("etc"))
                .and_then(|()| File::create(path))
                .map_err(failed_to(format!("create {}", target.display())))?;
        }
    }
    Ok(())
}

fn bind(source: &Path, mountpoint: &Path) -> io::Result<()> {
    let source = match rootfs::open_trusted(source) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        opened => opened?,
    };
    if let Some(parent) = mountpoint.parent() {
        fs::create_dir_all(parent)?;
    }
    rootfs::stage(&source, mountpoint, Access::ReadOnly, MountPropagation::Private)
}

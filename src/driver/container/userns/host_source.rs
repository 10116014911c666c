//! Opens the source of a bind mount from the host.
//!
//! A container can replace a source inside one of its writable mounts with a symlink. Its next start
//! would mount any path of the host, or lose the namespace because that path cannot be idmapped.

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use crate::container::plan::{ContainerPlan, MissingSourcePolicy, Source};
use crate::container::rootfs;

/// If the container requests a namespace, `path` cannot leave a writable mount that contains it.
pub(in crate::container) fn open_source(
    plan: &ContainerPlan,
    path: &Path,
    missing: MissingSourcePolicy,
) -> io::Result<OwnedFd> {
    let outer = outermost_writable(plan, path).filter(|_| plan.extras.user_namespace.is_some());
    let Some((base, rest)) = outer else { return rootfs::open_host_source(path, missing) };
    let open = || rootfs::open_source(base, rest, MissingSourcePolicy::Fail);
    match open() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            rootfs::open_host_source(path, missing).and_then(|_| open())
        }
        Err(error) if error.raw_os_error() == Some(libc::EXDEV) => Err(io::Error::other(format!(
            "a symlink is absolute or leads out of {}, which the container can write; hint: if \
             you created the symlink, mount its target instead",
            base.display()
        ))),
        opened => opened,
    }
}

/// Splits `path` into the source of another mount and the rest.
fn outermost_writable<'a>(plan: &'a ContainerPlan, path: &'a Path) -> Option<(&'a Path, &'a Path)> {
    let splits = plan.mounts.iter().filter(|mount| !mount.read_only).filter_map(|mount| {
        let Source::Host(base) = &mount.source else { return None };
        let rest = path.strip_prefix(base).ok()?;
        (!rest.as_os_str().is_empty() && !rest.starts_with("..")).then_some((base.as_path(), rest))
    });
    splits.min_by_key(|(base, _)| base.components().count())
}

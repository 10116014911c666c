//! Opens the source of a bind mount from the host.
//!
//! A container can replace a source inside one of its writable mounts with a symlink. The next start
//! would mount any path of the host, or lose the namespace because that path cannot be idmapped.

use std::collections::BTreeSet;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Component, Path, PathBuf};

use crate::container::plan::{ContainerPlan, MissingSourcePolicy};
use crate::container::rootfs;

/// Linux's limit for one path.
const MAX_SYMLINKS: u8 = 40;

/// Opens `path`, which cannot leave a directory that the job can write once it has entered it.
pub(in crate::container) fn open_source(
    plan: &ContainerPlan,
    path: &Path,
    missing: MissingSourcePolicy,
) -> io::Result<OwnedFd> {
    let real = |dir: &PathBuf| dir.canonicalize().unwrap_or_else(|_| dir.clone());
    let writable: BTreeSet<PathBuf> = plan.extras.writable_sources.iter().map(real).collect();
    let Some((base, rest)) = split(&writable, path, MAX_SYMLINKS) else {
        return rootfs::open_host_source(path, missing);
    };
    let open = || rootfs::open_source(&base, &rest, MissingSourcePolicy::Fail);
    match open() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            rootfs::open_host_source(path, missing).and_then(|_| open())
        }
        Err(error) if error.raw_os_error() == Some(libc::EXDEV) => Err(io::Error::other(format!(
            "a symlink is absolute or leads out of {}, which a container of this job can write; \
             hint: if you created the symlink, use its target as the mount's source; otherwise \
             delete it",
            base.display()
        ))),
        opened => opened,
    }
}

/// Resolves `path` up to the first `writable` directory that it enters. Returns that and the rest.
/// `/` does not count, because a container that can write it gains nothing from a symlink.
fn split(writable: &BTreeSet<PathBuf>, path: &Path, links: u8) -> Option<(PathBuf, PathBuf)> {
    let (mut dir, mut parts) = (PathBuf::new(), path.components());
    loop {
        let rest = parts.as_path();
        let part = parts.next()?;
        if part == Component::ParentDir {
            dir.pop();
        } else if writable.contains(&dir) && dir.parent().is_some() {
            return Some((dir, rest.to_owned()));
        } else if let Ok(target) = dir.join(part).read_link() {
            dir.push(target);
            dir.extend(parts);
            return split(writable, &dir, links.checked_sub(1)?);
        } else {
            dir.push(part);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_source_is_split_at_the_first_writable_directory() {
        let temp = tempfile::tempdir().unwrap();
        let root = temp.path().canonicalize().unwrap();
        let data = root.join("data");
        symlink("data/a", root.join("alias")).unwrap();
        symlink("loop", root.join("loop")).unwrap();
        let writable = BTreeSet::from([PathBuf::from("/"), data.clone(), data.join("a")]);
        let of = |path: &str| split(&writable, &root.join(path), MAX_SYMLINKS);
        for path in ["data/a/b", "alias/b", "data/../data/a/b"] {
            assert_eq!(of(path), Some((data.clone(), PathBuf::from("a/b"))), "{path}");
        }
        for path in ["data", "data/../other", "database/a", "loop"] {
            assert_eq!(of(path), None, "{path}");
        }
    }
}

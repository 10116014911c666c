//! Resolves and opens the sources of mounts from the host.
//!
//! A task can replace a directory inside one of its writable mounts with a symlink. A later start of
//! any task would then mount a path of its choice. The agent therefore resolves each source and
//! checks its symlinks, and the shim opens the result without following any.

use std::io;
use std::os::fd::OwnedFd;
use std::path::{Component, Path, PathBuf};

use nix::errno::Errno;
use nix::sys::stat::{Mode, mkdirat};
use stead_sys::mount_table::open_without_symlinks;

use super::plan::{ContainerPlan, MissingSourcePolicy, PlannedMount, Source};
use super::rootfs;
use crate::Mount;
use crate::plan::{Plan, PlanKind};

/// Linux's limit for one path.
const MAX_SYMLINKS: usize = 40;
/// Only the kernel can resolve the symlinks in this directory, and no task can create one.
const PROC: &str = "/proc";

/// A host path with its symlinks resolved.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct HostSource {
    /// The path without symlinks. It may be missing.
    pub real: PathBuf,
    /// The real path and the target of each symlink on the way.
    pub links: Vec<(PathBuf, PathBuf)>,
}

impl HostSource {
    /// Resolves `path`. A loop stays in the result, which then cannot be opened. Blocks.
    pub fn resolve(path: &Path) -> Self {
        let mut rest = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let (mut real, mut links) = (PathBuf::new(), Vec::new());
        loop {
            let mut parts = rest.components();
            let Some(part) = parts.next() else { return Self { real, links } };
            let (next, mut after) = (real.join(part), parts.as_path().to_owned());
            let follows = links.len() < MAX_SYMLINKS && !real.starts_with(PROC);
            if part == Component::ParentDir {
                real.pop();
            } else if follows && let Ok(target) = next.read_link() {
                after = target.join(after);
                links.push((next, target));
            } else if part != Component::CurDir {
                real = next;
            }
            rest = after;
        }
    }

    /// Returns each directory that a symlink leads out of, with that symlink and its target. Within
    /// a directory, a task that can write it gains nothing from a symlink.
    pub fn exits(&self) -> impl Iterator<Item = (&Path, &Path, &Path)> {
        self.links.iter().flat_map(move |(link, target)| {
            let left = link.ancestors().skip(1).take_while(move |dir| !self.real.starts_with(dir));
            left.map(move |dir| (dir, link.as_path(), target.as_path()))
        })
    }
}

impl Plan {
    /// Adds the mounts that `expand` returns for the source of each bind mount. Their targets are
    /// relative to that mount, and an empty one replaces it.
    #[doc(hidden)]
    pub fn expand_binds(
        &mut self,
        mut expand: impl FnMut(&Path) -> io::Result<Vec<Mount>>,
    ) -> io::Result<()> {
        let PlanKind::Container(plan) = &mut self.work else { return Ok(()) };
        let written = plan.mounts.clone();
        for (index, outer) in written.iter().enumerate() {
            let Source::Host(source) = &outer.source else { continue };
            for Mount { source, target, read_only, .. } in expand(source)? {
                let mount = PlannedMount {
                    source: Source::Host(source),
                    target: outer.target.components().chain(target.components()).collect(),
                    read_only: read_only || outer.read_only,
                    ..outer.clone()
                };
                let is_hidden = written.iter().any(|it| {
                    mount.target.starts_with(&it.target) && !outer.target.starts_with(&it.target)
                });
                if mount.target == outer.target {
                    plan.mounts[index] = mount;
                } else if !is_hidden {
                    plan.mounts.push(mount);
                }
            }
        }
        Ok(())
    }

    /// Sets the checked result of [`HostSource::resolve`] for the mounts of `source`, or the error
    /// with which they fail.
    pub fn set_real_source(&mut self, source: PathBuf, real: Result<PathBuf, String>) {
        if let PlanKind::Container(plan) = &mut self.work {
            plan.extras.real_sources.insert(source, real);
        }
    }
}

/// Opens the source of a mount that the job names.
pub(super) fn open(
    plan: &ContainerPlan,
    path: &Path,
    missing: MissingSourcePolicy,
) -> io::Result<OwnedFd> {
    let source = HostSource::resolve(path);
    let own = &plan.extras.writable_sources;
    let is_own = |dir: &Path| own.iter().any(|it| HostSource::resolve(it).real == dir);
    if let Some((dir, ..)) = source.exits().find(|(dir, ..)| is_own(dir)) {
        return Err(io::Error::other(format!(
            "a symlink leads out of {}, which a container of this job can write; hint: if you \
             created the symlink, use its target as the mount's source; otherwise delete it",
            dir.display()
        )));
    }
    let real = plan.extras.real_sources.get(path).cloned().unwrap_or(Ok(source.real));
    let real = real.map_err(io::Error::other)?;
    if real.starts_with(PROC) {
        return rootfs::open_trusted(&real);
    }
    // The target of a dangling symlink may be on a disk that is not mounted.
    let creates = missing == MissingSourcePolicy::Create
        && source.links.iter().all(|(link, _)| link.exists());
    if creates && !real.exists() && path.extension().is_some_and(|end| end == "sock") {
        // Creating a directory here would stop the socket's server from binding later.
        let text = "the socket does not exist; stead runs containers without a Docker daemon";
        return Err(io::Error::new(io::ErrorKind::NotFound, text));
    }
    if creates { open_or_create(&real) } else { open_without_symlinks(&real) }
}

fn open_or_create(path: &Path) -> io::Result<OwnedFd> {
    match (open_without_symlinks(path), path.parent().zip(path.file_name())) {
        (Err(error), Some((parent, name))) if error.kind() == io::ErrorKind::NotFound => {
            match mkdirat(open_or_create(parent)?, name, Mode::from_bits_truncate(0o777)) {
                Ok(()) | Err(Errno::EEXIST) => open_without_symlinks(path),
                Err(errno) => Err(errno.into()),
            }
        }
        (opened, _) => opened,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::super::plan::Root;
    use super::*;

    #[test]
    fn a_source_leaves_no_writable_directory_and_does_not_change_after_its_check() {
        let temp = tempfile::tempdir().unwrap();
        let at = |path: &str| temp.path().canonicalize().unwrap().join(path);
        let mut plan = ContainerPlan::with_root(Root::Image);
        plan.extras.writable_sources = ["/".into(), at("alias")].into();
        plan.extras.real_sources.insert(at("late/x"), Ok(at("late/x")));
        std::fs::create_dir_all(at("data/a")).unwrap();
        let links = [("alias", "data"), ("data/in", "./a"), ("data/out", ".."), ("late", ".")];
        for (link, target) in links.into_iter().chain([("loop", "loop"), ("dangling", "x")]) {
            symlink(target, at(link)).unwrap();
        }
        let opens = |path| open(&plan, &at(path), MissingSourcePolicy::Create).is_ok();
        for path in ["alias/in/new/b", "data/../other", "/proc/self/ns/net"] {
            assert!(opens(path), "{path}");
        }
        for path in ["data/out/x", "alias/in/../out", "late/x", "loop", "dangling"] {
            assert!(!opens(path), "{path}");
        }
        assert!(at("data/a/new/b").is_dir() && !at("x").exists());
    }
}

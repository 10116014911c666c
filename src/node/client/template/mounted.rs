//! Updates files that a container has bind-mounted by themselves.
//!
//! Such a mount refers to the inode, so the container would never see a file that replaces it.
//! These files are overwritten in place, and a concurrent reader can see a mix of both versions.
//! Every other file is replaced atomically.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;
use std::sync::Arc;

use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, OFlag, fallocate, open};
use nix::sys::stat::{Mode, fchmod};
use nix::unistd::{Gid, Uid, fchown};
use stead_driver::user_namespace::file_owner;
use stead_model::bind_mount::bind_mounts;
use stead_model::{Allocation, Task};
use stead_sys::fs::{open_beneath, reopen_regular_file};

use super::paths::{self, ConfinedPath};
use super::sink::{self, FilePermissions};
use crate::context::ClientContext;
use crate::task::interpolate::Interpolator;
use crate::task::prepare::{self, TaskSandbox};

/// The paths in an allocation's directory that its tasks mount.
#[derive(Debug, Default)]
pub(crate) struct MountSources(Vec<ConfinedPath>);

impl MountSources {
    /// Collects the sources of all tasks, because one can mount a file that another renders.
    pub(crate) fn of(client: &ClientContext, alloc: &Allocation, sandbox: &TaskSandbox) -> Self {
        let tasks = alloc.group().into_iter().flat_map(|group| &group.tasks);
        Self(tasks.filter_map(|task| sources(client, alloc, task, sandbox)).flatten().collect())
    }

    /// Writes a file so that the tasks that have it mounted see the new content.
    pub(crate) fn write(
        &self,
        location: &ConfinedPath,
        bytes: &[u8],
        permissions: FilePermissions,
    ) -> io::Result<()> {
        match self.open_mounted(location) {
            Some(file) => overwrite(&file, bytes, permissions),
            None => sink::write(location, bytes, permissions),
        }
    }

    /// Opens `location` for writing if it is a mount source and safe to overwrite. A symlink or a
    /// hard link that a task has put there is not, so it is replaced like any other file.
    fn open_mounted(&self, location: &ConfinedPath) -> Option<File> {
        self.0.first()?;
        let found = open_path(location, OFlag::O_NOFOLLOW)?;
        let own = found.metadata().ok().filter(|own| own.is_file() && own.nlink() == 1)?;
        let sources = self.0.iter().filter_map(|source| open_path(source, OFlag::empty()));
        let mut sources = sources.filter_map(|source| source.metadata().ok());
        sources.find(|source| (source.dev(), source.ino()) == (own.dev(), own.ino()))?;
        // Without `O_NONBLOCK`, a task could stall the agent with a lease on the file.
        reopen_regular_file(found, OFlag::O_WRONLY | OFlag::O_NONBLOCK).ok().map(File::from)
    }
}

/// Returns the mount sources of `task` that are inside the allocation's directory.
fn sources(
    client: &ClientContext,
    alloc: &Allocation,
    task: &Task,
    sandbox: &TaskSandbox,
) -> Option<Vec<ConfinedPath>> {
    let mounts = bind_mounts(task.config.as_ref()?);
    if mounts.is_empty() && !task.is_chrooted() {
        return None;
    }
    let (env, dirs) = prepare::env_and_dirs(client, alloc, &task.name, sandbox).ok()?;
    let node = Arc::clone(&client.node.borrow());
    let interpolator = Interpolator { node: &node, region: &client.settings.region, env: &env };
    if task.is_chrooted() {
        // The driver mounts a file whose directory is one of the host's, such as `etc/app.conf`.
        let is_mounted = |file: &ConfinedPath| {
            let dir = Path::new("/").join(file.path.parent().unwrap_or(&file.path));
            let is_own = ["/local", "/secrets", "/tmp"].iter().any(|own| dir.starts_with(own));
            file.base == dirs.task && dir.parent().is_some() && !is_own && dir.is_dir()
        };
        let files = task.templates.iter().map(|it| interpolator.fill(&it.dest_path));
        return Some(files.map(|it| paths::resolve(&it, &dirs)).filter(is_mounted).collect());
    }
    let is_inside = |source: &String| {
        let path = Path::new(source);
        path.is_relative() || path.starts_with(&dirs.task) || path.starts_with(&dirs.shared)
    };
    let sources = mounts.iter().map(|mount| interpolator.fill(mount.source)).filter(is_inside);
    Some(sources.map(|source| paths::resolve(&source, &dirs)).collect())
}

fn open_path(location: &ConfinedPath, flags: OFlag) -> Option<File> {
    let base = open(&location.base, OFlag::O_DIRECTORY | OFlag::O_CLOEXEC, Mode::empty()).ok()?;
    open_beneath(&base, &location.path, OFlag::O_PATH | flags, Mode::empty()).ok().map(File::from)
}

/// Replaces the content without truncating first, so that a reader never finds the file empty.
fn overwrite(file: &File, bytes: &[u8], permissions: FilePermissions) -> io::Result<()> {
    let length = i64::try_from(bytes.len()).map_err(io::Error::other)?;
    // Reserve the space, so that a full disk leaves the old content intact.
    if let Err(errno @ (Errno::ENOSPC | Errno::EDQUOT)) =
        fallocate(file, FallocateFlags::FALLOC_FL_KEEP_SIZE, 0, length)
    {
        return Err(errno.into());
    }
    let [uid, gid] = file_owner(file, [permissions.uid, permissions.gid])?;
    fchown(file, uid.map(Uid::from_raw), gid.map(Gid::from_raw))?;
    fchmod(file, Mode::from_bits_truncate(permissions.mode))?;
    file.write_all_at(bytes, 0)?;
    file.set_len(bytes.len() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERMISSIONS: FilePermissions = FilePermissions { mode: 0o640, uid: None, gid: None };

    #[test]
    fn only_a_mounted_file_keeps_its_inode() {
        let dir = tempfile::tempdir().unwrap();
        let at = |path: &str| ConfinedPath { base: dir.path().into(), path: path.into() };
        let sources = MountSources(vec![at("./local/mounted"), at("local")]);
        for (path, expected) in [("local/mounted", "new"), ("local/other", "old and longer")] {
            sources.write(&at(path), b"old and longer", PERMISSIONS).unwrap();
            let held = File::open(dir.path().join(path)).unwrap();
            sources.write(&at(path), b"new", PERMISSIONS).unwrap();
            assert_eq!(io::read_to_string(held).unwrap(), expected);
            assert_eq!(sink::read(&at(path)).unwrap(), b"new");
        }
    }

    #[test]
    fn planted_links_and_pipes_are_replaced_and_not_written_through() {
        let dir = tempfile::tempdir().unwrap();
        let (base, outside) = (dir.path().join("task"), dir.path().join("outside"));
        std::fs::create_dir(&base).unwrap();
        let inside = base.join("inside");
        for victim in [&outside, &inside] {
            std::fs::write(victim, "kept").unwrap();
        }
        std::os::unix::fs::symlink(&outside, base.join("absolute")).unwrap();
        std::os::unix::fs::symlink("inside", base.join("relative")).unwrap();
        std::fs::hard_link(&outside, base.join("hard")).unwrap();
        nix::unistd::mkfifo(&base.join("pipe"), Mode::S_IRWXU).unwrap();
        for name in ["absolute", "relative", "hard", "pipe"] {
            let location = ConfinedPath { base: base.clone(), path: name.into() };
            MountSources(vec![location.clone()]).write(&location, b"new", PERMISSIONS).unwrap();
            assert_eq!(sink::read(&location).unwrap(), b"new", "{name}");
        }
        for victim in [&outside, &inside] {
            assert_eq!(std::fs::read_to_string(victim).unwrap(), "kept");
        }
    }
}

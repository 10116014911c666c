//! Resolves the paths of volumes, and selects the directories for their copies.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Component, Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{OFlag, RenameFlags, renameat2};
use nix::sys::stat::Mode;
use stead_sys::fs::open_beneath;
use stead_sys::mount_table::{self, Location, open_without_symlinks};
use stead_sys::quota;

use crate::details::Link;

/// Name of the directory for copies at the root of a file system. Copies skip it.
pub(super) const WORK_DIR: &str = stead_trash::PRIVATE_DIR;
const MAX_SYMLINKS: usize = 40;

/// Returns `path` without symlinks. It may be missing. Fails for a symlink below one of `writable`,
/// because a task could have created it.
pub fn resolve(path: &Path, writable: &[PathBuf]) -> io::Result<PathBuf> {
    resolve_with(path, writable, &[], |path| fs::read_link(path))
}

/// Like [`resolve`], with the symlinks that `read_link` returns. Follows the `trusted` ones anywhere.
pub(super) fn resolve_with(
    path: &Path,
    writable: &[PathBuf],
    trusted: &[Link],
    mut read_link: impl FnMut(&Path) -> io::Result<PathBuf>,
) -> io::Result<PathBuf> {
    let mut rest = path.to_owned();
    let (mut real, mut followed) = (PathBuf::from("/"), 0);
    loop {
        let mut parts = rest.components();
        let Some(part) = parts.next() else { return Ok(real) };
        let mut after = parts.as_path().to_owned();
        match part {
            Component::RootDir => real = PathBuf::from("/"),
            Component::ParentDir => _ = real.pop(),
            Component::CurDir | Component::Prefix(_) => {}
            Component::Normal(name) => match read_link(&real.join(name)) {
                Ok(target)
                    if writable.iter().any(|dir| real.starts_with(dir))
                        && !trusted
                            .iter()
                            .any(|it| it.path == real.join(name) && it.target == target) =>
                {
                    return Err(io::Error::other(format!(
                        "{} is a symlink in a directory that a task can write; hint: mount the \
                         symlink's target",
                        real.join(name).display()
                    )));
                }
                Ok(_) if followed == MAX_SYMLINKS => return Err(Errno::ELOOP.into()),
                Ok(target) => (after, followed) = (target.join(after), followed + 1),
                Err(_) => real.push(name),
            },
        }
        rest = after;
    }
}

/// Returns the parent for the copies of `volume`: on its file system, so that reflinks and renames
/// work, unless a task could reach it there. `default` exists.
pub fn work_parent(volume: &Path, default: &Path, writable: &[PathBuf]) -> io::Result<PathBuf> {
    let mount =
        |path: &Path| -> io::Result<_> { Ok(Location::of(open_without_symlinks(path)?)?.mount) };
    let existing = volume.ancestors().find(|path| path.exists()).unwrap_or(volume);
    let own = mount(default)?;
    let other = mount(existing)?.filter(|entry| Some(entry) != own.as_ref());
    let is_private = |dir: &Path| {
        fs::metadata(dir).is_ok_and(|meta| meta.uid() == 0 && meta.mode() & 0o022 == 0)
    };
    let candidate = other.map(|entry| entry.point).filter(|point| {
        point != volume && is_private(point) && !writable.iter().any(|dir| point.starts_with(dir))
    });
    let candidate = candidate.map(|point| point.join(WORK_DIR));
    let usable = candidate.filter(|dir| create_private(dir).is_ok() && is_private(dir));
    Ok(usable.unwrap_or_else(|| default.to_owned()))
}

/// Creates a directory and its parents, which only root can enter.
pub fn create_private(dir: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

/// Returns the metadata of a path without symlinks, or `None` if it is missing.
pub fn inspect(path: &Path) -> io::Result<Option<fs::Metadata>> {
    match open_without_symlinks(path) {
        Ok(opened) => File::from(opened).metadata().map(Some),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns whether a file or directory is within the limits. Reads no more entries than that.
pub fn is_within(path: &Path, max_entries: usize, max_bytes: u64) -> io::Result<bool> {
    let root = File::from(open_without_symlinks(path)?);
    let meta = root.metadata()?;
    if !meta.is_dir() {
        return Ok(meta.len() <= max_bytes);
    }
    let (mut pending, mut entries, mut bytes) = (vec![PathBuf::from(".")], 0, 0_u64);
    while let Some(dir) = pending.pop() {
        let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW;
        let opened = open_beneath(&root, &dir, flags, Mode::empty())?;
        for entry in fs::read_dir(mount_table::fd_path(&opened))?.flatten() {
            let Ok(child) = entry.metadata() else { continue };
            (entries, bytes) = (entries + 1, bytes.saturating_add(child.len()));
            if entries > max_entries || bytes > max_bytes {
                return Ok(false);
            }
            if child.is_dir() && child.dev() == meta.dev() {
                pending.push(dir.join(entry.file_name()));
            }
        }
    }
    Ok(true)
}

/// Creates an empty directory or file, with its parents. Follows no symlink.
pub fn create_empty(path: &Path, is_file: bool) -> io::Result<()> {
    if inspect(path)?.is_some() {
        return Ok(());
    }
    let (parent, name) = path.parent().zip(path.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
    create_empty(parent, false)?;
    let parent = open_without_symlinks(parent)?;
    let path = mount_table::fd_path(&parent).join(name);
    if is_file { File::create_new(path).map(drop) } else { fs::create_dir(path) }
}

/// Removes a directory tree or a file, if it exists. Follows no symlink.
pub fn remove(path: &Path) -> io::Result<()> {
    let Some(meta) = inspect(path)? else { return Ok(()) };
    let (parent, name) = path.parent().zip(path.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
    let parent = open_without_symlinks(parent)?;
    let path = mount_table::fd_path(&parent).join(name);
    if meta.is_dir() { stead_sys::remove_tree::remove(&path) } else { fs::remove_file(path) }
}

/// Returns whether `staged` can take the place of `volume` by a rename, which would lose its quota,
/// the mounts in it, and the paths in `keep`.
pub fn can_exchange(volume: &Path, staged: &Path, keep: &[String]) -> io::Result<bool> {
    let (old, new) = (fs::symlink_metadata(volume)?, fs::symlink_metadata(staged)?);
    Ok(old.dev() == new.dev()
        && old.is_dir() == new.is_dir()
        && mount_table::points_under(volume)?.is_empty()
        && keep.iter().all(|path| fs::symlink_metadata(volume.join(path)).is_err())
        && (!old.is_dir() || quota::space(volume)?.total == quota::space(staged)?.total))
}

/// Exchanges two paths atomically and durably.
pub fn exchange(one: &Path, other: &Path) -> io::Result<()> {
    let split = |path: &Path| -> io::Result<_> {
        let (parent, name) =
            path.parent().zip(path.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
        let parent = open_without_symlinks(parent)?;
        Ok((File::open(mount_table::fd_path(&parent))?, PathBuf::from(name)))
    };
    let ((one_dir, one), (other_dir, other)) = (split(one)?, split(other)?);
    renameat2(&one_dir, &one, &other_dir, &other, RenameFlags::RENAME_EXCHANGE)?;
    one_dir.sync_all()?;
    other_dir.sync_all()
}

/// Makes all writes to the file system of a file or directory durable.
pub fn sync(path: &Path) -> io::Result<()> {
    Ok(nix::unistd::syncfs(File::open(path)?)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_symlinks_that_no_task_can_write_are_followed() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        fs::create_dir(root.join("app")).unwrap();
        for (target, link) in [("app", "alias"), ("..", "app/planted"), ("loop", "loop")] {
            std::os::unix::fs::symlink(target, root.join(link)).unwrap();
        }
        let resolve = |path| resolve(&root.join(path), &[root.join("app")]);
        assert_eq!(resolve("alias/new/../data").unwrap(), root.join("app/data"));
        assert!(resolve("alias/planted/x").unwrap_err().to_string().contains("a task can write"));
        resolve("loop").unwrap_err();
    }
}

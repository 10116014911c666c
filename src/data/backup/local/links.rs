//! The symlinks that lead to an item. A backup records them, and a restore creates the missing ones,
//! so that the data returns to its disk. All functions block.

use std::path::{Path, PathBuf};
use std::{fs, io};

use stead_sys::file_system::{FileSystem, FileSystems};
use stead_sys::mount_table::{fd_path, open_without_symlinks};

use super::{directories, paths};
use crate::details::Link;

/// Returns the symlinks through which `path` leads, unless a manifest cannot hold their names.
pub(crate) fn read(path: &Path) -> Vec<Link> {
    let mut links = Vec::new();
    let resolved = paths::resolve_with(path, &[], &[], |path| {
        let target = fs::read_link(path)?;
        target.to_str().and_then(|_| path.to_str()).ok_or(io::ErrorKind::InvalidData)?;
        links.push(Link { path: path.to_owned(), target: target.clone() });
        Ok(target)
    });
    resolved.map(|_| links).unwrap_or_default()
}

/// Whether the `links` alone lead from `path` to `real`.
pub(crate) fn lead_to(links: &[Link], path: &Path, real: &Path) -> bool {
    let target = |path: &Path| {
        let link = links.iter().find(|it| it.path == path).ok_or(io::ErrorKind::NotFound)?;
        Ok(link.target.clone())
    };
    paths::resolve_with(path, &[], &[], target).is_ok_and(|it| it == real)
}

/// The location of a path once its missing symlinks exist.
#[derive(Debug, Default)]
pub struct Resolved {
    pub real: PathBuf,
    pub missing: Vec<Link>,
    /// A symlink in whose place the host has a directory or file.
    replaced: Option<Link>,
}

impl Resolved {
    /// Like [`paths::resolve`], with each of the `recorded` symlinks whose location is vacant.
    pub fn new(path: &Path, recorded: &[Link], writable: &[PathBuf]) -> io::Result<Self> {
        Self::accepting(path, recorded, &[], writable)
    }

    /// Like [`Self::new`], and follows the `accepted` symlinks below `writable` too, while they have
    /// the same target.
    #[doc(hidden)]
    pub fn accepting(
        path: &Path,
        recorded: &[Link],
        accepted: &[Link],
        writable: &[PathBuf],
    ) -> io::Result<Self> {
        let (mut missing, mut replaced) = (Vec::new(), None);
        let real = paths::resolve_with(path, writable, accepted, |path| {
            match (
                fs::read_link(path),
                recorded.iter().chain(accepted).find(|link| link.path == path),
            ) {
                (Err(error), Some(link)) if error.kind() == io::ErrorKind::NotFound => {
                    missing.push(link.clone());
                    Ok(link.target.clone())
                }
                (Err(error), Some(link)) => {
                    replaced = Some(link.clone());
                    Err(error)
                }
                (result, _) => result,
            }
        })?;
        Ok(Self { real, missing, replaced })
    }

    /// Returns a message if the data would go to the file system below `disk`.
    pub fn missing_disk(&self, mounts: &FileSystems, disk: &FileSystem) -> Option<String> {
        let now = mounts.holding(&self.real).mount_point;
        let is_below = disk.mount_point != now && disk.mount_point.starts_with(&now);
        let Some(Link { path, target }) = self.replaced.as_ref().filter(|_| is_below) else {
            return directories::missing_disk(mounts, disk, &self.real);
        };
        Some(format!(
            "{} was a symlink to {} on {disk}; move it away, so that the restore can create the \
             symlink",
            path.display(),
            target.display()
        ))
    }
}

/// Creates a symlink and its parents, unless its location is taken. Follows no symlink.
pub fn create(Link { path, target }: &Link) -> io::Result<()> {
    if path.symlink_metadata().is_ok() {
        return Ok(());
    }
    let (parent, name) = path.parent().zip(path.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
    paths::create_empty(parent, false)?;
    let opened = open_without_symlinks(parent)?;
    std::os::unix::fs::symlink(target, fd_path(&opened).join(name))?;
    fs::File::open(fd_path(&opened))?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_accepted_symlink_is_followed_below_a_writable_directory() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        let (path, writable) = (root.join("data"), [root.clone()]);
        let links = [Link { path: path.clone(), target: "/disk".into() }];
        let follow = |accepted| Resolved::accepting(&path, &links, accepted, &writable).ok();
        assert!(follow(&[]).is_none());
        assert_eq!(follow(&links).unwrap().real, Path::new("/disk"));
        assert!(lead_to(&links, &path, "/disk".as_ref()) && !lead_to(&links, &path, &path));
        std::os::unix::fs::symlink("/other", &path).unwrap();
        assert!(follow(&links).is_none());
    }
}

//! The file operations of the trash. None of them enters another mount.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use stead_sys::tree::{self, Entry};
use stead_sys::{mount_table, quota, remove_tree};

/// A disk is short of space with less than this free, unless that exceeds 5% of its size.
const RESERVE_BYTES: u64 = 512 << 20;

/// Returns the bytes to free on the file system of `dir`, so that it is not short of space after
/// `bytes` more are written.
pub fn shortage(dir: &Path, bytes: u64) -> io::Result<u64> {
    let space = quota::space(dir)?;
    let needed = bytes.saturating_add(RESERVE_BYTES.min(space.total / 20));
    // Some file systems report a size of zero.
    Ok(if space.total == 0 { 0 } else { needed.saturating_sub(space.available) })
}

/// Returns the disk space of a file or a tree. Fails at a mount point within it.
pub fn measure(path: &Path) -> io::Result<u64> {
    let mut total = 0_u64;
    Entry::root(&path.canonicalize()?)?.walk(&mut |_, entry| {
        let links = if entry.meta.is_dir() { 1 } else { entry.meta.nlink().max(1) };
        total = total.saturating_add(entry.allocated() / links);
        Ok(())
    })?;
    Ok(total)
}

/// The disk space of some trees.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct Usage {
    /// The bytes that a copy needs.
    pub total: u64,
    /// The bytes that a deletion frees.
    pub exclusive: u64,
    /// Whether a file has a hard link elsewhere.
    pub is_shared: bool,
}

/// Like [`measure`], for trees that may share files with others.
#[doc(hidden)]
pub fn usage(paths: &[&Path]) -> io::Result<Usage> {
    let (mut usage, mut unseen_links) = (Usage::default(), HashMap::new());
    for path in paths {
        Entry::root(&path.canonicalize()?)?.walk(&mut |_, entry| {
            let unseen = unseen_links.remove(&entry.id()).unwrap_or_else(|| {
                usage.total += entry.allocated();
                if entry.meta.is_dir() { 1 } else { entry.meta.nlink() }
            });
            if unseen > 1 {
                unseen_links.insert(entry.id(), unseen - 1);
            } else {
                usage.exclusive += entry.allocated();
            }
            Ok(())
        })?;
    }
    Ok(Usage { is_shared: !unseen_links.is_empty(), ..usage })
}

/// Returns whether a file or a directory has no content.
pub fn is_empty(path: &Path) -> io::Result<bool> {
    let root = Entry::root(&path.canonicalize()?)?;
    Ok(if root.meta.is_dir() { root.root_names()?.is_empty() } else { root.meta.len() == 0 })
}

/// Fails if a file system is mounted at or below `path`, which may be missing.
pub fn check_no_mounts(path: &Path) -> io::Result<()> {
    let Ok(real) = path.canonicalize() else { return Ok(()) };
    let Some(point) = mount_table::points_under(&real)?.pop() else { return Ok(()) };
    let text = format!("a file system is mounted at {}; hint: unmount it", point.display());
    Err(io::Error::new(io::ErrorKind::ResourceBusy, text))
}

/// Returns whether two paths are on one file system.
pub fn is_same(one: &Path, other: &Path) -> bool {
    one.metadata().is_ok_and(|one| other.metadata().is_ok_and(|other| one.dev() == other.dev()))
}

/// Durably creates a directory that only its owner can enter, and returns it without symlinks.
pub(crate) fn create_private(dir: &Path) -> io::Result<PathBuf> {
    match fs::DirBuilder::new().mode(0o700).create(dir) {
        Ok(()) => sync_parent(dir)?,
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        Err(error) => return Err(error),
    }
    dir.canonicalize()
}

pub(crate) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_parent(to)?;
    sync_parent(from)
}

fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(path.parent().unwrap_or(path))?.sync_all()
}

pub(crate) fn sync(path: &Path) -> io::Result<()> {
    Ok(nix::unistd::syncfs(File::open(path)?)?)
}

/// Durably copies a file, or a tree that [`measure`] accepts.
pub(crate) fn copy(from: &Path, to: &Path) -> io::Result<()> {
    if from.is_dir() {
        tree::copy(from, to)?;
    } else {
        fs::copy(from, to)?;
        tree::copy_attributes(from, to)?;
    }
    sync(to)
}

pub(crate) fn remove(path: &Path) -> io::Result<()> {
    check_no_mounts(path)?;
    match path.symlink_metadata() {
        Ok(meta) if !meta.is_dir() => fs::remove_file(path),
        Ok(_) | Err(_) => remove_tree::remove(path),
    }
}

//! The files of commits in a project's volumes. All functions block.
//!
//! | path in a volume | contents |
//! |---|---|
//! | `commits/DIGEST/PATH` | A [`Tree`], which never changes. Read-only mounts use it directly. |
//! | `files/PATH` | The working copy for writable mounts, which `merge` updates |
//! | `merge.json` | The journal of the last merge |
//!
//! A task can write any of it, so every access goes through [`Entry`].

pub(crate) mod merge;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use sha2::{Digest as _, Sha256};
use stead_sys::tree::{self, Entry, Found, Shape};

use crate::fetch::MAX_BYTES;

pub(crate) const COMMITS: &str = "commits";
pub(crate) const WORKING_COPY: &str = "files";
const TEMPORARY: &str = "incoming";

/// The type and the content of an entry, without its owner, mode and times.
type Content = (Shape, Vec<u8>);
/// The content of each path, and whether it is executable.
type Listing = BTreeMap<PathBuf, (Content, bool)>;

/// Some paths of a commit, with everything below them.
#[derive(Debug, Clone)]
pub(crate) struct Tree {
    pub digest: String,
    entries: Vec<PathBuf>,
}

impl Tree {
    /// Reads `paths` below `root`. They exist, and have no symlink.
    pub(crate) fn read(root: &Path, paths: &BTreeSet<PathBuf>) -> io::Result<Self> {
        let (root, mut all) = (Entry::root(root)?, Listing::new());
        for path in paths {
            all.extend(list(&root.open(path)?, path)?);
            let parents = path.ancestors().skip(1).filter(|it| it.file_name().is_some());
            all.extend(parents.map(|it| (it.to_owned(), ((Shape::Directory, Vec::new()), false))));
        }
        let mut hash = Sha256::new();
        for (path, ((_, digest), is_executable)) in &all {
            hash.update(path.as_os_str().as_bytes());
            hash.update([0, u8::from(*is_executable), u8::from(digest.is_empty())]);
            hash.update(digest);
        }
        let digest = data_encoding::HEXLOWER.encode(&hash.finalize()[..12]);
        Ok(Self { digest, entries: all.into_keys().collect() })
    }

    /// Writes the tree as a tar archive.
    pub(crate) fn pack(&self, root: &Path, into: &File) -> io::Result<()> {
        let mut archive = tar::Builder::new(into);
        archive.follow_symlinks(false);
        archive.sparse(false);
        for path in &self.entries {
            archive.append_path_with_name(root.join(path), path)?;
        }
        archive.finish()
    }
}

fn content(entry: &Entry) -> io::Result<Content> {
    let (shape, mut hash) = (entry.shape()?, Sha256::new());
    match &shape {
        Shape::File => {
            hash.update("file");
            io::copy(&mut entry.read()?.take(MAX_BYTES + 1), &mut hash)?;
        }
        Shape::Symlink(target) => {
            hash.update("link");
            hash.update(target.as_os_str().as_bytes());
        }
        Shape::Directory | Shape::Special { .. } => return Ok((shape, Vec::new())),
    }
    Ok((shape, hash.finalize().to_vec()))
}

/// Joins two paths, either of which may be empty, without a trailing slash.
pub(crate) fn join(first: impl AsRef<Path>, second: &Path) -> PathBuf {
    first.as_ref().components().chain(second.components()).collect()
}

fn list(top: &Entry, prefix: &Path) -> io::Result<Listing> {
    let mut all = Listing::new();
    top.walk(&mut |path, entry| {
        let is_executable = entry.meta.is_file() && entry.meta.mode() & 0o100 != 0;
        all.insert(join(prefix, path), (content(entry)?, is_executable));
        Ok(())
    })?;
    all.remove(Path::new(""));
    Ok(all)
}

/// Returns whether a parent of the path is a file or a symlink.
fn is_obstructed(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::NotADirectory || error.raw_os_error() == Some(nix::libc::ELOOP)
}

fn find(dir: &Entry, path: impl AsRef<Path>) -> io::Result<Option<Entry>> {
    match dir.find(path) {
        Ok(Found::Entry(entry)) => Ok(Some(entry)),
        Err(error) if !is_obstructed(&error) => Err(error),
        Ok(Found::Missing | Found::MountPoint) | Err(_) => Ok(None),
    }
}

/// Opens a directory. Creates the missing ones with the owner of their parent.
fn directory(top: &Entry, path: &Path) -> io::Result<Entry> {
    let mut dir = top.open(Path::new(""))?;
    for name in path {
        let is_new = find(&dir, name)?.is_none();
        if is_new {
            dir.create(name, &Shape::Directory)?;
        }
        let mut child = dir.open(Path::new(name))?;
        if !child.meta.is_dir() {
            return Err(io::ErrorKind::NotADirectory.into());
        }
        if is_new {
            fs::set_permissions(child.path(), Permissions::from_mode(0o755))?;
            chown(child.path(), Some(dir.meta.uid()), Some(dir.meta.gid()))?;
            child.meta = child.file.metadata()?;
        }
        dir = child;
    }
    Ok(dir)
}

/// Returns a path in the volume at which nothing exists.
fn temporary(volume: &Entry) -> io::Result<PathBuf> {
    if find(volume, TEMPORARY)?.is_some() {
        volume.remove(OsStr::new(TEMPORARY))?;
    }
    Ok(volume.path().join(TEMPORARY))
}

fn sync(volume: &Entry) -> io::Result<()> {
    Ok(nix::unistd::syncfs(File::open(volume.path())?)?)
}

/// Returns whether the volume has the tree with this digest.
pub(crate) fn has_tree(volume: &Entry, digest: &str) -> io::Result<bool> {
    Ok(find(volume, Path::new(COMMITS).join(digest))?.is_some())
}

/// Copies the trusted directory `from` into the volume, as the tree with this digest.
pub(crate) fn store_tree(volume: &Entry, digest: &str, from: &Path) -> io::Result<()> {
    let (commits, incoming) = (directory(volume, Path::new(COMMITS))?, temporary(volume)?);
    fs::set_permissions(from, Permissions::from_mode(0o755))?;
    tree::copy(from, &incoming)?;
    sync(volume)?;
    fs::rename(incoming, commits.path().join(digest))?;
    sync(volume)
}

/// Removes the trees that neither `used` nor the journal of the last merge names.
pub(crate) fn prune(volume: &Entry, used: &str) -> io::Result<()> {
    let (commits, journal) =
        (directory(volume, Path::new(COMMITS))?, merge::Journal::read(volume)?);
    for name in commits.names()? {
        let is_unused = |it: &str| is_digest(it) && !used.contains(it) && !journal.needs(it);
        if name.to_str().is_some_and(is_unused) {
            // A crash must not leave a part of a tree under its name.
            fs::rename(commits.path().join(name), temporary(volume)?)?;
        }
    }
    temporary(volume).map(drop)
}

pub(crate) fn is_digest(text: &str) -> bool {
    text.len() == 24 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

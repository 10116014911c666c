//! Makes one tree a copy of another, in passes. A pass over a changing tree is approximate. A later
//! pass over the unchanging tree is exact, and reads only the files that may have changed.
//!
//! A file is not read again if its inode and its change time are the same, and:
//!
//! - That time was well before the previous pass. Timestamps are coarse, so a write shortly after
//!   another may leave them equal.
//! - Its dirty pages were written back before it was copied. Only the first write to a clean page of
//!   a shared mapping updates the time.
//! - Its file system is known to behave like this.
//!
//! A snapshot stores these facts in an index. A later process continues the copy with it, and the next
//! snapshot creates hard links to the unchanged files. A linked file is replaced, and never written.

mod trade;

use std::collections::{HashMap, HashSet};
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use nix::sys::statfs::{BTRFS_SUPER_MAGIC, FsType, XFS_SUPER_MAGIC, fstatfs};
use serde::{Deserialize, Serialize};
use stead_sys::clock;
use stead_sys::tree::contents::{self, OnBytes};
use stead_sys::tree::{Attributes, ChangeTime, Entry, Found, InodeId, Shape, XattrPolicy};
use stead_trash::Record;

pub(crate) use self::trade::trade;
use super::entries::{self, Kept};

/// Exceeds the granularity of timestamps, which is 1 s on ext4 with small inodes.
const SETTLE_SECONDS: i64 = 2;
/// After this many files, one sync of the whole file system is cheaper.
const MAX_FILE_SYNCS: usize = 256;
const MAX_REPORTED_MOUNTS: usize = 16;

/// The source of a copied file.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Origin {
    id: InodeId,
    /// The change time, if any later write changes it.
    settled: Option<ChangeTime>,
    /// Whether the copy is a hard link to a file of an earlier snapshot.
    is_linked: bool,
}

/// An earlier snapshot of the source.
#[derive(Debug)]
struct Base {
    root: Entry,
    origins: HashMap<u64, Origin>,
}

impl Base {
    fn open(path: &Path) -> Option<Self> {
        Some(Self { root: Entry::root(path).ok()?, origins: read_index(path)? })
    }

    /// Returns the copy of `from`, if neither has changed since.
    fn find(&self, from: &Entry, path: &Path) -> Option<(Entry, Origin)> {
        let copy = self.root.open(path).ok().filter(|it| it.meta.is_file())?;
        let origin = *self.origins.get(&copy.meta.ino())?;
        let facts =
            |it: &fs::Metadata| (it.len(), it.modified().ok(), it.mode(), it.uid(), it.gid());
        let is_same = (origin.id, origin.settled) == (from.id(), Some(from.changed()))
            && facts(&copy.meta) == facts(&from.meta);
        is_same.then_some((copy, origin))
    }
}

fn read_index(copy: &Path) -> Option<HashMap<u64, Origin>> {
    stead_sys::json::from_slice(&fs::read(Record::index(copy)).ok()?).ok()
}

/// Returns whether a copy in `to` can probably share the blocks of `from`.
pub(crate) fn may_reflink(from: &Entry, to: &Entry) -> io::Result<bool> {
    let kind = |entry: &Entry| fstatfs(&entry.file).map(|it| it.filesystem_type());
    let (source, copy): (FsType, FsType) = (kind(from)?, kind(to)?);
    let is_same_xfs = source == XFS_SUPER_MAGIC && from.meta.dev() == to.meta.dev();
    Ok(is_same_xfs || (source == BTRFS_SUPER_MAGIC && copy == source))
}

/// Returns the disk space that a copy in `dir` needs beside the snapshot `base`.
pub(crate) fn needed_bytes(
    from: &Path,
    dir: &Path,
    keep: &[String],
    base: Option<&Path>,
) -> io::Result<u64> {
    let from = Entry::root(from)?;
    if may_reflink(&from, &Entry::root(dir)?)? {
        return Ok(0);
    }
    let origins = base.and_then(read_index).unwrap_or_default();
    let known: HashSet<_> = origins.values().map(|it| (it.id, it.settled)).collect();
    entries::measure(&from, Path::new(""), Kept(keep), &|it| {
        known.contains(&(it.id(), Some(it.changed())))
    })
}

/// A source and its copy.
#[derive(Debug)]
pub(super) struct Mirror {
    from: Entry,
    to: Entry,
    keep: Vec<String>,
    /// Whether the change times of the source show every write.
    pub has_reliable_times: bool,
    /// Whether the copy can probably share the blocks of the source.
    pub may_reflink: bool,
    /// The mount points that the last pass skipped.
    pub mounts: Vec<String>,
    base: Option<Base>,
    /// By inode of the copy.
    origins: HashMap<u64, Origin>,
}

/// The state of one pass.
struct Pass<'a> {
    root: &'a Entry,
    base: Option<&'a Base>,
    kept: Kept<'a>,
    origins: &'a mut HashMap<u64, Origin>,
    mounts: &'a mut Vec<String>,
    /// The first path of each file with several links.
    links: HashMap<InodeId, PathBuf>,
    /// Change times before this one are settled. `None` if no later pass can rely on them.
    settled_before: Option<i64>,
    may_reflink: bool,
    syncs: usize,
    on_bytes: OnBytes<'a>,
}

impl Mirror {
    /// Opens two paths without symlinks, and creates `to` if it is missing.
    pub(super) fn open(from: &Path, to: &Path, keep: Vec<String>) -> io::Result<Self> {
        let from = Entry::root(from)?;
        super::paths::create_empty(to, !from.meta.is_dir())?;
        let to = Entry::root(to)?;
        let kind = from.meta.file_type();
        if kind != to.meta.file_type() || !(kind.is_dir() || kind.is_file()) {
            return Err(io::Error::other("expected two directories or two regular files"));
        }
        Ok(Self {
            base: None,
            has_reliable_times: super::kernel::has_reliable_times(&from.file),
            may_reflink: may_reflink(&from, &to)?,
            from,
            to,
            keep,
            mounts: Vec::new(),
            origins: HashMap::new(),
        })
    }

    /// Returns the disk space that a copy without reflinks needs.
    pub(super) fn measure(&self) -> io::Result<u64> {
        entries::measure(&self.from, Path::new(""), Kept(&self.keep), &|_| false)
    }

    /// Uses the earlier snapshot `base`, and the index of the copy at `to`. Returns whether it has one.
    pub(super) fn resume(&mut self, to: &Path, base: Option<&Path>) -> bool {
        self.base = base.filter(|_| self.may_link()).and_then(Base::open);
        read_index(to).map(|origins| self.origins = origins).is_some()
    }

    fn may_link(&self) -> bool {
        self.has_reliable_times
            && !self.may_reflink
            && self.to.meta.is_dir()
            && super::kernel::has_reliable_times(&self.to.file)
    }

    /// Writes the index of the copy at `to`. A finished copy has one only if it may share files.
    pub(super) fn save_index(&self, to: &Path, is_last: bool) -> io::Result<()> {
        if is_last && !self.may_link() && !self.origins.values().any(|it| it.is_linked) {
            return super::paths::remove(&Record::index(to));
        }
        fs::write(Record::index(to), serde_json::to_vec(&self.origins)?)
    }

    /// Empties the copy, so that old and new data never count against a quota together.
    pub(super) fn clear(&self) -> io::Result<()> {
        if !self.to.meta.is_dir() {
            return Ok(());
        }
        entries::clear(&self.to, Path::new(""), Kept(&self.keep))
    }

    /// Copies only these relative paths, whose parents the copy has. The source must not change.
    pub(super) fn copy_entries(
        &mut self,
        paths: &[&Path],
        on_bytes: OnBytes<'_>,
    ) -> io::Result<()> {
        self.run(true, on_bytes, |pass, from, to| {
            paths.iter().try_for_each(|path| {
                let (entry, (dir, name)) = (from.open(path)?, to.open_parent(path)?);
                if entry.meta.is_dir() {
                    pass.subdirectory(&entry, &dir, name, path)
                } else {
                    pass.leaf(&entry, &dir, name, path)
                }
            })
        })
    }

    /// Updates the copy. `is_last` omits the work that only speeds up a later pass.
    pub(super) fn pass(&mut self, is_last: bool, on_bytes: OnBytes<'_>) -> io::Result<()> {
        self.run(is_last, on_bytes, |pass, from, to| {
            if from.meta.is_dir() {
                pass.directory(from, to, Path::new(""))
            } else {
                pass.file(from, to)
            }
        })
    }

    fn run(
        &mut self,
        is_last: bool,
        on_bytes: OnBytes<'_>,
        work: impl FnOnce(&mut Pass<'_>, &Entry, &Entry) -> io::Result<()>,
    ) -> io::Result<()> {
        let now = clock::unix_nanos() / 1_000_000_000;
        self.from.meta = self.from.file.metadata()?;
        self.mounts.clear();
        let mut pass = Pass {
            root: &self.to,
            base: self.base.as_ref(),
            kept: Kept(&self.keep),
            origins: &mut self.origins,
            mounts: &mut self.mounts,
            links: HashMap::new(),
            settled_before: (self.has_reliable_times && !is_last).then_some(now - SETTLE_SECONDS),
            may_reflink: self.may_reflink,
            syncs: 0,
            on_bytes: &mut |bytes| on_bytes(bytes),
        };
        work(&mut pass, &self.from, &self.to)
    }
}

impl Pass<'_> {
    fn directory(&mut self, from: &Entry, to: &Entry, path: &Path) -> io::Result<()> {
        entries::check_depth(path)?;
        let names = from.names()?;
        for name in to.names()?.iter().filter(|name| names.binary_search(name).is_err()) {
            entries::remove(to, name, &path.join(name), self.kept)?;
        }
        for name in &names {
            let path = path.join(name);
            if self.kept.contains(&path) {
                continue;
            }
            match from.find(name)? {
                Found::Entry(entry) if entry.meta.is_dir() => {
                    self.subdirectory(&entry, to, name, &path)?;
                }
                Found::Entry(entry) => self.leaf(&entry, to, name, &path).map_err(|error| {
                    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
                })?,
                Found::Missing => entries::remove(to, name, &path, self.kept)?,
                Found::MountPoint if self.mounts.len() < MAX_REPORTED_MOUNTS => {
                    self.mounts.push(path.display().to_string());
                }
                Found::MountPoint => {}
            }
        }
        copy_attributes(from, to)
    }

    fn subdirectory(
        &mut self,
        from: &Entry,
        dir: &Entry,
        name: &OsStr,
        path: &Path,
    ) -> io::Result<()> {
        let to = match dir.find(name)? {
            Found::MountPoint => return Ok(()),
            Found::Entry(entry) if entry.meta.is_dir() => entry,
            Found::Entry(_) | Found::Missing => {
                entries::remove(dir, name, path, self.kept)?;
                dir.create(name, &Shape::Directory)?;
                dir.find(name)?.required()?
            }
        };
        self.directory(from, &to, path)
    }

    /// Copies an entry that is not a directory.
    fn leaf(&mut self, from: &Entry, dir: &Entry, name: &OsStr, path: &Path) -> io::Result<()> {
        let (meta, kind) = (&from.meta, from.meta.file_type());
        let existing = match dir.find(name)? {
            Found::MountPoint => return Ok(()),
            Found::Entry(entry) => Some(entry),
            Found::Missing => None,
        };
        if kind.is_file() && meta.nlink() > 1 {
            if let Some(first) = self.links.get(&from.id()) {
                let first = self.root.find(first)?.required()?;
                if existing.is_none_or(|entry| entry.id() != first.id()) {
                    entries::remove(dir, name, path, self.kept)?;
                    dir.link(name, &first)?;
                }
                return Ok(());
            }
            self.links.insert(from.id(), path.to_owned());
        }
        if let Some(to) = existing {
            let origin = self.origins.get(&to.meta.ino());
            let is_usable = |it: &Origin| {
                it.id == from.id() && (!it.is_linked || it.settled == Some(from.changed()))
            };
            if kind.is_file() && to.meta.is_file() && origin.is_some_and(is_usable) {
                return self.file(from, &to);
            }
            entries::remove(dir, name, path, self.kept)?;
        }
        if kind.is_socket() {
            return Ok(());
        }
        if let Some((copy, origin)) = self.base.and_then(|base| base.find(from, path))
            && dir.link(name, &copy).is_ok()
        {
            self.origins.insert(copy.meta.ino(), Origin { is_linked: true, ..origin });
            return Ok(());
        }
        dir.create(name, &from.shape()?)?;
        let to = dir.find(name)?.required()?;
        if to.meta.file_type() != kind {
            return Err(io::Error::other("the copy was replaced by another process"));
        }
        self.origins.remove(&to.meta.ino());
        if kind.is_file() { self.file(from, &to) } else { copy_attributes(from, &to) }
    }

    fn file(&mut self, from: &Entry, to: &Entry) -> io::Result<()> {
        let (meta, changed) = (&from.meta, from.changed());
        let origin = self.origins.get(&to.meta.ino());
        if origin.is_some_and(|origin| origin.settled == Some(changed)) {
            return Ok(());
        }
        let is_known = origin.is_some();
        let source = from.read()?;
        let copy = File::options().read(true).write(true).open(to.path())?;
        if self.settled_before.is_some() {
            self.write_back(&source)?;
        }
        if is_known && !self.may_reflink && !contents::is_sparse(&source, meta.len())? {
            contents::update(&source, &copy, meta.len(), self.on_bytes)?;
        } else {
            contents::copy(&source, &copy, meta.len(), self.on_bytes)?;
        }
        let settled = self.settled_before.filter(|limit| changed.0 < *limit).map(|_| changed);
        self.origins.insert(to.meta.ino(), Origin { id: from.id(), settled, is_linked: false });
        copy_attributes(from, to)
    }

    fn write_back(&mut self, file: &File) -> io::Result<()> {
        self.syncs += 1;
        match self.syncs.cmp(&MAX_FILE_SYNCS) {
            std::cmp::Ordering::Less => file.sync_data(),
            std::cmp::Ordering::Equal => Ok(nix::unistd::syncfs(file)?),
            std::cmp::Ordering::Greater => Ok(()),
        }
    }
}

fn copy_attributes(from: &Entry, to: &Entry) -> io::Result<()> {
    Attributes::of(from, XattrPolicy::Local)?.apply(to, XattrPolicy::Local)
}

#[cfg(test)]
mod tests;

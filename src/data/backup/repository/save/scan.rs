//! Updates the model from the metadata of a tree, and lists the files that must be read.
//!
//! A file is unchanged if its inode number, size, modification time and change time equal those in
//! the model. It then costs one `statx`.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::{self, DirEntry, File, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2, readlinkat};
use rustic_core::jiff::Timestamp;
use rustic_core::repofile::{Node, NodeType};
use sha2::{Digest as _, Sha256};
use stead_sys::mount_table::{self, fd_path, open_without_symlinks};
use stead_sys::sort::Order as _;

use super::model::{Entry, Key, Model, Stat, change_time, settled};
use crate::error::Result;
use crate::local::kernel;
use crate::repository::attributes;
use crate::repository::walk::{MAX_DEPTH, open_entry, open_path, unless_removed, unreadable};
use crate::{Excludes, Origin};

pub(super) const ODD_ATTRIBUTE: &str = "has an attribute whose name is not UTF-8";
const MAX_REPORTED_MOUNTS: usize = 16;

/// The change times that identify unchanged files.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Times {
    /// Every file is read.
    Ignored,
    Own,
    /// The tree is a copy, which has new inode numbers and change times.
    Origin(Origin),
}

/// A directory or file to save.
pub(super) struct Root {
    pub path: PathBuf,
    /// A file that is read instead of `path`.
    pub unlinked: Option<File>,
    pub is_file: bool,
    pub skips_mounts: bool,
    pub times: Times,
    pub excludes: Option<Excludes>,
}

impl Root {
    pub(super) fn new(path: &Path, is_file: bool, times: Times) -> Self {
        let path = path.to_owned();
        Self { path, unlinked: None, is_file, skips_mounts: false, times, excludes: None }
    }

    /// Each pass opens the root again, because a rename may have replaced it.
    pub(super) fn open(&self) -> Result<File> {
        let open = || open_without_symlinks(&self.path).map(File::from);
        let opened = self.unlinked.as_ref().map_or_else(open, File::try_clone);
        opened.map_err(|error| unreadable(&self.path, &error))
    }
}

/// A file that must be read.
pub(super) struct Pending {
    /// Relative to the root.
    pub path: Box<Path>,
    pub key: Key,
    /// The real inode number.
    pub inode: u64,
    pub size: u64,
    /// The change time, which is the origin's for a copy.
    pub changed: Option<Timestamp>,
}

struct Scan<'a> {
    root: &'a Root,
    model: &'a mut Model,
    device: u64,
    has_unique_inodes: bool,
    origin: Option<File>,
    /// Relative paths of the mount table. Another mount may hide one.
    mount_points: Vec<PathBuf>,
    /// Files with several links, by their real device and inode number.
    links: HashMap<(u64, u64), Key>,
    /// The entry that is being visited.
    path: PathBuf,
    pending: Vec<Pending>,
}

/// Scans `opened`, which is the root or a snapshot of it, and gets `name` in the model.
pub(super) fn scan(
    root: &Root,
    opened: &File,
    name: &OsStr,
    model: &mut Model,
) -> Result<Vec<Pending>> {
    let failed = |error: io::Error| unreadable(&root.path, &error);
    let meta = opened.metadata().map_err(failed)?;
    if root.is_file && !meta.is_file() {
        return Err(failed(io::Error::other("not a regular file")));
    }
    if !root.is_file && !meta.is_dir() {
        return Err(failed(io::ErrorKind::NotADirectory.into()));
    }
    let points = root.skips_mounts.then(|| mount_table::points_under(&root.path));
    let points = points.transpose().map_err(failed)?.unwrap_or_default();
    let points = points.iter().filter_map(|point| point.strip_prefix(&root.path).ok());
    (model.root, model.scans, model.spans_devices) = (None, model.scans + 1, false);
    model.mounts.clear();
    let mut scan = Scan {
        root,
        model,
        device: meta.dev(),
        has_unique_inodes: kernel::has_reliable_times(opened),
        origin: match &root.times {
            Times::Origin(origin) => open_without_symlinks(&origin.dir).ok().map(File::from),
            Times::Own | Times::Ignored => None,
        },
        mount_points: points.map(Path::to_owned).collect(),
        links: HashMap::new(),
        path: PathBuf::new(),
        pending: Vec::new(),
    };
    let entry = scan.opened(opened, name, 0);
    scan.model.root = entry.map_err(|error| unreadable(&root.path.join(&scan.path), &error))?;
    Ok(scan.pending)
}

impl Scan<'_> {
    /// Returns `None` for a socket.
    fn opened(&mut self, file: &File, name: &OsStr, depth: usize) -> io::Result<Option<Entry>> {
        let meta = file.metadata()?;
        if meta.is_file() {
            return Ok(Some(self.file(name, &meta)));
        }
        let node = self.node(file, name, &meta)?;
        if !node.is_dir() {
            return Ok((node.node_type != NodeType::Socket).then_some(Entry::Other(node)));
        }
        if depth >= MAX_DEPTH {
            return Err(io::Error::other(format!("more than {MAX_DEPTH} directory levels")));
        }
        let listed = unless_removed(fs::read_dir(fd_path(file)))?.into_iter().flatten();
        let listed = listed.map(|entry| entry.map(|entry| (entry.file_name(), entry)));
        let mut listed = listed.collect::<io::Result<Vec<_>>>()?;
        listed.order_by(|(one, _), (other, _)| one.cmp(other));
        // A listing can repeat a name that is recreated meanwhile.
        listed.dedup_by(|(one, _), (other, _)| one == other);
        let mut children = Vec::with_capacity(listed.len());
        for (name, entry) in listed {
            self.path.push(&name);
            children.extend(self.child(file, &name, &entry, depth + 1)?);
            self.path.pop();
        }
        Ok(Some(Entry::Directory(node, children.into())))
    }

    /// Returns `None` for an entry that is left out, or was deleted since the listing.
    fn child(
        &mut self,
        dir: &File,
        name: &OsStr,
        entry: &DirEntry,
        depth: usize,
    ) -> io::Result<Option<Entry>> {
        // These come before the `statx`, which would block on a share that does not respond.
        let is_dir = entry.file_type().is_ok_and(|kind| kind.is_dir());
        if self.root.excludes.as_ref().is_some_and(|it| it.matches(&self.path, is_dir)) {
            return Ok(None);
        }
        if self.mount_points.contains(&self.path) && is_mount_point(dir, name) {
            if self.model.mounts.len() < MAX_REPORTED_MOUNTS {
                self.model.mounts.push(self.path.display().to_string());
            }
            return Ok(None);
        }
        let Some(meta) = unless_removed(entry.metadata())? else { return Ok(None) };
        self.model.spans_devices |=
            meta.dev() != self.device || kernel::is_placeholder(dir, meta.ino());
        if meta.is_file() {
            return Ok(Some(self.file(name, &meta)));
        }
        let Some(file) = unless_removed(open_entry(dir, name))? else { return Ok(None) };
        self.opened(&file, name, depth)
    }

    fn node(&mut self, file: &File, name: &OsStr, meta: &Metadata) -> io::Result<Box<Node>> {
        let kind = match meta.file_type() {
            kind if kind.is_dir() => NodeType::Dir,
            kind if kind.is_symlink() => NodeType::from_link(Path::new(&readlinkat(file, "")?)),
            kind if kind.is_block_device() => NodeType::Dev { device: meta.rdev() },
            kind if kind.is_char_device() => NodeType::Chardev { device: meta.rdev() },
            kind if kind.is_fifo() => NodeType::Fifo,
            _ => NodeType::Socket,
        };
        let mut node = attributes::node(name, kind, meta);
        if !attributes::read_xattrs(file, &mut node)? {
            self.model.warn(&self.root.path.join(&self.path), ODD_ATTRIBUTE);
        }
        Ok(Box::new(node))
    }

    fn file(&mut self, name: &OsStr, meta: &Metadata) -> Entry {
        let (real, is_linked) = ((meta.dev(), meta.ino()), meta.nlink() > 1);
        if let Some(key) = self.links.get(&real).filter(|_| is_linked) {
            return Entry::File(name.into(), *key);
        }
        let (inode, changed) = self.identify(meta);
        let mut key = Key { device: 0, inode };
        // The number of a file that was deleted during the scan can appear again.
        let is_taken = self.model.inodes.get(&key).is_some_and(|it| it.scan == self.model.scans);
        if is_taken || !self.has_unique_inodes || meta.dev() != self.device {
            let hash = Sha256::digest(self.path.as_os_str().as_bytes());
            key.device = hash.iter().take(6).fold(1, |sum, byte| (sum << 8) | u64::from(*byte));
        }
        if is_linked {
            self.links.insert(real, key);
        }
        let (known, stat) = (self.model.inodes.entry(key).or_default(), Stat::of(meta));
        let before = (known.version, known.stat.size, known.stat.modified);
        if changed.is_none() || before != (changed, stat.size, stat.modified) {
            known.version = None;
            let path = self.path.as_path().into();
            self.pending.push(Pending { path, key, inode: meta.ino(), size: stat.size, changed });
        }
        (known.stat, known.scan) = (stat, self.model.scans);
        Entry::File(name.into(), key)
    }

    /// Returns the inode number and the change time that stand for a file's content. A copy gets
    /// those of the live file, provided that it has not changed since before the copy.
    fn identify(&self, meta: &Metadata) -> (u64, Option<Timestamp>) {
        let copied_at = match &self.root.times {
            Times::Ignored => return (meta.ino(), None),
            Times::Own => return (meta.ino(), Some(change_time(meta))),
            Times::Origin(origin) => origin.copied_at,
        };
        let signature = |it: &Metadata| (it.is_file(), it.len(), it.mtime(), it.mtime_nsec());
        (self.origin.as_ref())
            .and_then(|origin| open_path(origin, &self.path).ok()?.metadata().ok())
            .filter(|live| signature(live) == signature(meta))
            .map_or_else(
                || (meta.ino(), None),
                |it| (it.ino(), settled(change_time(&it), copied_at)),
            )
    }
}

fn is_mount_point(dir: &File, name: &OsStr) -> bool {
    let how = OpenHow::new().flags(OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC);
    matches!(openat2(dir, name, how.resolve(ResolveFlag::RESOLVE_NO_XDEV)), Err(Errno::EXDEV))
}

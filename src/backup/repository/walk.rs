//! Traversal of a directory to save, in the order of restic's trees.
//!
//! Each entry is opened with `O_PATH | O_NOFOLLOW` in its open parent, and is then used through
//! that descriptor only. A task that replaces an entry cannot redirect the backup.
//!
//! A file is unchanged if its size, modification time, inode number and change time equal those in
//! the parent snapshot. A copy has new inode numbers and change times, so those of the live file
//! are stored, provided that it has not changed since before the copy. A file that changed later,
//! or too recently for its change time to reveal another write, gets a time that never matches.

use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nix::fcntl::{OFlag, openat, readlinkat};
use nix::sys::stat::Mode;
use rustic_core::repofile::{Node, NodeType};
use stead_sys::clock;

use super::attributes::{self, fd_path, timestamp};
use super::cipher::sha256;
use super::store::Store;
use crate::Excludes;
use crate::error::{EngineError, Result};

/// Each level holds open directories.
pub(super) const MAX_DEPTH: usize = 500;
const SECOND: i64 = 1_000_000_000;
/// Exceeds the kernel's tick, by which file times lag behind the clock.
const TICK_NANOS: i64 = 20_000_000;

/// A directory to save.
#[derive(Clone)]
pub(super) struct Root {
    /// Path for messages.
    pub(super) path: PathBuf,
    pub(super) dir: Arc<File>,
    /// The live directory, which is `dir` unless that is a copy.
    pub(super) origin: Option<Arc<File>>,
    /// Time before any data was copied or read, in Unix nanoseconds.
    pub(super) since: i64,
    pub(super) excludes: Excludes,
}

/// An entry below the root.
pub(super) struct Entry {
    pub(super) relative: PathBuf,
    pub(super) node: Node,
    pub(super) file: Arc<File>,
}

struct Level {
    relative: PathBuf,
    dir: Arc<File>,
    origin: Option<Arc<File>>,
    /// Remaining names, last first.
    names: Vec<OsString>,
}

pub(super) struct Walk {
    root: Root,
    store: Arc<Store>,
    levels: Vec<Level>,
    /// Stored device and inode numbers of files with several links, by their real ones.
    links: HashMap<(u64, u64), (u64, u64)>,
}

impl Walk {
    pub(super) fn new(root: Root, store: Arc<Store>) -> Result<Self> {
        let names = list(&root.dir).map_err(|error| unreadable(&root.path, &error))?;
        let (dir, origin) = (Arc::clone(&root.dir), root.origin.clone());
        let levels = vec![Level { relative: PathBuf::new(), dir, origin, names }];
        Ok(Self { root, store, levels, links: HashMap::new() })
    }

    /// Returns `None` for an entry that is excluded, a socket, or deleted since the listing.
    fn visit(&mut self, name: &OsStr, relative: &Path) -> io::Result<Option<Entry>> {
        let Some(level) = self.levels.last() else { return Ok(None) };
        let file = match open_entry(&level.dir, name) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => Arc::new(file?),
        };
        let stat = file.metadata()?;
        let kind = kind(&file, &stat)?;
        if kind == NodeType::Socket || self.root.excludes.matches(relative, stat.is_dir()) {
            return Ok(None);
        }
        let origin = match &level.origin {
            Some(origin) if Arc::ptr_eq(origin, &level.dir) => Some(Arc::clone(&file)),
            Some(origin) => open_entry(origin, name).ok().map(Arc::new),
            None => None,
        };
        let mut node = attributes::node(name, kind, &stat);
        if !attributes::read_xattrs(&file, &mut node)? {
            let path = relative.display();
            self.store.warn(&format!("`{path}` has an attribute whose name is not UTF-8"));
        }
        if stat.is_file() {
            let live = origin.and_then(|origin| origin.metadata().ok());
            self.identify(&mut node, relative, &stat, live.as_ref());
        } else if stat.is_dir() {
            if self.levels.len() >= MAX_DEPTH {
                return Err(io::Error::other(format!("more than {MAX_DEPTH} directory levels")));
            }
            let (relative, dir) = (relative.to_owned(), Arc::clone(&file));
            self.levels.push(Level { relative, names: list(&dir)?, dir, origin });
        }
        Ok(Some(Entry { relative: relative.to_owned(), node, file }))
    }

    fn identify(&mut self, node: &mut Node, path: &Path, stat: &Metadata, live: Option<&Metadata>) {
        let signature = |it: &Metadata| (it.is_file(), it.len(), it.mtime(), it.mtime_nsec());
        let live = live.filter(|live| {
            signature(live) == signature(stat)
                && is_settled(live.ctime(), live.ctime_nsec(), self.root.since)
        });
        node.meta.inode = live.unwrap_or(stat).ino();
        node.meta.ctime = Some(live.map_or_else(
            || {
                let now = clock::unix_nanos();
                timestamp(now / SECOND, now % SECOND)
            },
            |live| timestamp(live.ctime(), live.ctime_nsec()),
        ));
        if stat.nlink() > 1 {
            // A device number that is derived from the first path is unique, and stable over copies.
            let device = u64::from(sha256(path.as_os_str().as_bytes()).as_u32());
            let first = self.links.entry((stat.dev(), stat.ino()));
            (node.meta.device_id, node.meta.inode) = *first.or_insert((device, node.meta.inode));
        }
    }
}

impl Iterator for Walk {
    type Item = Result<Entry>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let level = self.levels.last_mut()?;
            let Some(name) = level.names.pop() else {
                self.levels.pop();
                continue;
            };
            let relative = level.relative.join(&name);
            match self.visit(&name, &relative) {
                Ok(None) => {}
                Ok(Some(entry)) => return Some(Ok(entry)),
                Err(error) => return Some(Err(unreadable(&self.root.path.join(relative), &error))),
            }
        }
    }
}

/// Whether any write after `since` would give the file another change time. A time without a
/// fraction indicates a file system that stores seconds, or even only every second one.
fn is_settled(ctime: i64, nanos: i64, since: i64) -> bool {
    let margin = if nanos == 0 { 2 * SECOND } else { 0 } + TICK_NANOS;
    ctime.saturating_mul(SECOND).saturating_add(nanos + margin) < since
}

pub(super) fn unreadable(path: &Path, error: &io::Error) -> EngineError {
    EngineError::local(format!("read `{}`", path.display()), error)
}

pub(super) fn open_entry(dir: &File, name: &OsStr) -> io::Result<File> {
    let flags = OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    Ok(openat(dir, name, flags, Mode::empty())?.into())
}

fn list(dir: &File) -> io::Result<Vec<OsString>> {
    let entries = fs::read_dir(fd_path(dir))?;
    let mut names = entries.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
    names.sort_unstable_by(|a, b| b.cmp(a));
    // A listing can repeat a name that is recreated meanwhile.
    names.dedup();
    Ok(names)
}

fn kind(file: &File, stat: &Metadata) -> io::Result<NodeType> {
    Ok(match stat.file_type() {
        kind if kind.is_file() => NodeType::File,
        kind if kind.is_dir() => NodeType::Dir,
        kind if kind.is_symlink() => NodeType::from_link(Path::new(&readlinkat(file, "")?)),
        kind if kind.is_block_device() => NodeType::Dev { device: stat.rdev() },
        kind if kind.is_char_device() => NodeType::Chardev { device: stat.rdev() },
        kind if kind.is_fifo() => NodeType::Fifo,
        _ => NodeType::Socket,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recent_change_time_is_not_trusted() {
        assert!(is_settled(100, 5, 101 * SECOND));
        assert!(!is_settled(100, 5, 100 * SECOND + TICK_NANOS));
        assert!(!is_settled(100, 0, 101 * SECOND));
        assert!(!is_settled(i64::MAX, 5, 101 * SECOND));
    }
}

//! A directory tree in memory, as far as it has been read.
//!
//! Content belongs to inodes and not to paths, so hard links and the files of a renamed directory
//! are read once.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs;
use std::os::unix::fs::MetadataExt as _;

use rustic_core::Id;
use rustic_core::jiff::Timestamp;
use rustic_core::repofile::{Metadata, Node};

use crate::repository::attributes::timestamp;

pub(super) const SECOND: i64 = 1_000_000_000;
/// Exceeds the kernel's tick, by which file times lag behind the clock.
const TICK_NANOS: i64 = 20_000_000;
const MAX_WARNINGS: usize = 20;

/// The identity of a regular file, which snapshots store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    /// 0 where the inode number is unique, and otherwise a hash of the file's first path. Real
    /// device numbers change with a reboot.
    pub device: u64,
    pub inode: u64,
}

/// A blob of a file's content.
#[derive(Debug, Clone, Copy)]
pub(super) struct Chunk {
    pub id: Id,
    pub length: u64,
    /// The start of its BLAKE3 hash, if it was just read from a large file. That finds the unchanged
    /// chunks in a pause several times faster than SHA-256.
    pub quick: Option<[u8; 15]>,
}

/// The attributes of a regular file.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Stat {
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    pub links: u64,
    pub size: u64,
    pub modified: Timestamp,
}

impl Stat {
    pub(super) fn of(meta: &fs::Metadata) -> Self {
        Self {
            mode: meta.mode(),
            uid: meta.uid(),
            gid: meta.gid(),
            links: meta.nlink(),
            size: meta.len(),
            modified: timestamp(meta.mtime(), meta.mtime_nsec()),
        }
    }
}

/// A regular file. It is much smaller than a [`Node`].
#[derive(Debug, Default)]
pub(super) struct Inode {
    pub stat: Stat,
    /// Holds the extended attributes, whose type `rustic_core` does not export.
    pub extended: Option<Box<Metadata>>,
    pub chunks: Box<[Chunk]>,
    /// The change time of the content, if any later write changes it.
    pub version: Option<Timestamp>,
    /// The last scan that found the file.
    pub scan: u32,
}

impl Inode {
    pub(super) fn set_extended(&mut self, meta: Metadata) {
        self.extended = (!meta.extended_attributes.is_empty()).then(|| Box::new(meta));
    }

    pub(super) fn set_chunks(&mut self, chunks: Vec<Chunk>) {
        self.stat.size = chunks.iter().map(|chunk| chunk.length).sum();
        self.chunks = chunks.into();
    }
}

#[derive(Debug)]
pub(super) enum Entry {
    /// The model lacks the inode if the file was removed before it was read.
    File(Box<OsStr>, Key),
    /// The children are sorted by name.
    Directory(Box<Node>, Box<[Self]>),
    Other(Box<Node>),
}

#[derive(Debug, Default)]
pub(super) struct Model {
    /// The result of the last scan.
    pub root: Option<Entry>,
    /// Includes the files that only earlier scans found, because a scan can miss a moving directory.
    pub inodes: BTreeMap<Key, Box<Inode>>,
    pub scans: u32,
    /// The mount points that the last scan skipped.
    pub mounts: Vec<String>,
    /// Whether the last scan found a file of another device, such as a btrfs subvolume.
    pub spans_devices: bool,
    pub warnings: BTreeSet<String>,
}

impl Model {
    pub(super) fn warn(&mut self, path: &std::path::Path, predicate: &str) {
        if self.warnings.len() < MAX_WARNINGS {
            self.warnings.insert(sentence(path, predicate));
        }
    }
}

pub(super) fn sentence(path: &std::path::Path, predicate: &str) -> String {
    crate::error::one_line(&format!("`{}` {predicate}", path.components().as_path().display()))
}

pub(super) fn change_time(meta: &fs::Metadata) -> Timestamp {
    timestamp(meta.ctime(), meta.ctime_nsec())
}

/// Returns a change time if any write after `since`, in Unix nanoseconds, would give the file another
/// one. A time without a fraction indicates a file system that stores seconds, or even only every
/// second one.
pub(super) fn settled(changed: Timestamp, since: i64) -> Option<Timestamp> {
    let margin = if changed.subsec_nanosecond() == 0 { 2 * SECOND } else { 0 } + TICK_NANOS;
    (changed.as_nanosecond() + i128::from(margin) < i128::from(since)).then_some(changed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recent_change_time_is_not_trusted() {
        let is_settled =
            |seconds, nanos, since| settled(timestamp(seconds, nanos), since).is_some();
        assert!(is_settled(100, 5, 101 * SECOND));
        assert!(!is_settled(100, 5, 100 * SECOND + TICK_NANOS));
        assert!(!is_settled(100, 0, 101 * SECOND));
        assert!(!is_settled(i64::MAX, 5, 101 * SECOND));
    }
}

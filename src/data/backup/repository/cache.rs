//! A bounded disk cache of a remote repository's snapshots, indexes and tree packs.
//!
//! Files are encrypted as on the target, and named by their hash. Each is verified before a session
//! first uses it, so the cache needs no fsync and no lock, and a failure only costs a download.

use std::collections::HashSet;
use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use rustic_core::Id;
use stead_sys::sort::Order as _;

use super::cipher::sha256;
use crate::lock;

const MAX_BYTES: u64 = 256 << 20;
/// Size to which the cache is trimmed when a session starts.
const TRIMMED_BYTES: u64 = MAX_BYTES / 4 * 3;

pub(super) struct Cache {
    dir: PathBuf,
    bytes: AtomicU64,
    verified: Mutex<HashSet<Id>>,
}

impl Cache {
    /// Creates the directory, and evicts the least recently used files.
    pub(super) fn open(dir: &Path) -> Option<Self> {
        DirBuilder::new().recursive(true).mode(0o700).create(dir).ok()?;
        let bytes = AtomicU64::new(trim(dir, TRIMMED_BYTES)?);
        Some(Self { dir: dir.to_owned(), bytes, verified: Mutex::default() })
    }

    pub(super) fn get(&self, id: &Id) -> Option<Vec<u8>> {
        let path = self.dir.join(id.to_hex());
        let content = fs::read(&path).ok().filter(|content| sha256(content) == *id)?;
        drop(File::open(path).map(|file| {
            let now = nix::sys::time::TimeSpec::UTIME_NOW;
            nix::sys::stat::futimens(file, &now, &now)
        }));
        lock(&self.verified).insert(*id);
        Some(content)
    }

    pub(super) fn get_range(&self, id: &Id, offset: u32, length: u32) -> Option<Vec<u8>> {
        let is_verified = lock(&self.verified).contains(id);
        if !is_verified {
            self.get(id)?;
        }
        let mut range = vec![0; length as usize];
        let file = File::open(self.dir.join(id.to_hex())).ok()?;
        file.read_exact_at(&mut range, offset.into()).ok()?;
        Some(range)
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) >= MAX_BYTES
    }

    pub(super) fn insert(&self, id: &Id, content: &[u8]) {
        let size = content.len() as u64;
        if self.bytes.fetch_add(size, Ordering::Relaxed) + size > MAX_BYTES {
            return;
        }
        let temporary = self.dir.join(Id::random().to_hex());
        let path = self.dir.join(id.to_hex());
        if fs::write(&temporary, content).and_then(|()| fs::rename(&temporary, path)).is_err() {
            drop(fs::remove_file(temporary));
            self.bytes.store(MAX_BYTES, Ordering::Relaxed);
        }
    }
}

/// Keeps the newest files within `limit`, and returns their size.
fn trim(dir: &Path, limit: u64) -> Option<u64> {
    let entries = fs::read_dir(dir).ok()?.flatten();
    let mut files: Vec<_> = entries
        .filter(|entry| entry.file_name().to_str().is_some_and(|name| name.parse::<Id>().is_ok()))
        .filter_map(|entry| Some((entry.metadata().ok()?, entry.path())))
        .collect();
    files.order_by_key(|(metadata, _)| std::cmp::Reverse(metadata.mtime()));
    let mut bytes = 0;
    for (metadata, path) in files {
        if bytes + metadata.len() <= limit || fs::remove_file(path).is_err() {
            bytes += metadata.len();
        }
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damaged_entries_are_ignored_and_the_size_is_bounded() {
        let dir = tempfile::tempdir().unwrap();
        let cache = Cache::open(dir.path()).unwrap();
        let [good, bad] = [b"0123456789", b"abcdefghij"].map(|content| sha256(content));
        cache.insert(&good, b"0123456789");
        cache.insert(&bad, b"abcdefghiX");
        assert_eq!(cache.get_range(&good, 2, 3).unwrap(), b"234");
        assert_eq!(cache.get_range(&bad, 2, 3), None);
        fs::write(dir.path().join("other"), [0; 100]).unwrap();
        assert_eq!(trim(dir.path(), 15), Some(10));
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);
    }
}

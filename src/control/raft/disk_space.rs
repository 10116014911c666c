//! Checks whether the log's disk has free space for new data.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use stead_sys::clock;
use stead_sys::fs::free_bytes;

/// Below this, commands that add data are rejected. Commands that free space must still be
/// writable.
const MIN_FREE_BYTES: u64 = 4 << 20;
/// Time a result is cached. The system call costs as much as a typical request.
const CACHE_TTL_MS: u128 = 10;

/// Cached free-space check of the log's disk.
#[derive(Debug)]
pub(crate) struct DiskSpace {
    /// `None` for an in-memory log.
    directory: Option<PathBuf>,
    opened: Instant,
    /// Time of the last check in units of [`CACHE_TTL_MS`], counted from 1, shifted left by one.
    /// The lowest bit is set if the disk was full.
    cached: AtomicU64,
}

impl DiskSpace {
    pub(crate) fn new(directory: Option<PathBuf>) -> Self {
        Self { directory, opened: clock::monotonic(), cached: AtomicU64::new(0) }
    }

    /// Returns whether too little space is left. If the free space is unknown, the write itself
    /// reports the failure.
    pub(crate) fn is_full(&self) -> bool {
        let Some(directory) = &self.directory else { return false };
        let step = self.opened.elapsed().as_millis() / CACHE_TTL_MS + 1;
        let step = u64::try_from(step).unwrap_or_default();
        let cached = self.cached.load(Ordering::Relaxed);
        if cached >> 1 == step {
            return cached & 1 == 1;
        }
        let is_full = free_bytes(directory).is_some_and(|bytes| bytes < MIN_FREE_BYTES);
        self.cached.store(step << 1 | u64::from(is_full), Ordering::Relaxed);
        is_full
    }
}

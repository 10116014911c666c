//! ◇ Whether the log's disk has room for something new.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use stead_sys::clock;
use stead_sys::fs::room;

/// With less room nothing new is taken: what frees room has to be written, too.
const LEAST: u64 = 4 << 20;
/// For so many milliseconds an answer is good: finding it out takes as long as many a request.
const GOOD_FOR: u128 = 10;

/// The disk of a log.
#[derive(Debug)]
pub(crate) struct Room {
    /// None for a log in memory.
    directory: Option<PathBuf>,
    opened: Instant,
    /// When it was looked at last, counted from 1 in steps of [`GOOD_FOR`], and in the lowest bit whether it was full.
    seen: AtomicU64,
}

impl Room {
    pub(crate) fn of(directory: Option<PathBuf>) -> Self {
        Self { directory, opened: clock::monotonic(), seen: AtomicU64::new(0) }
    }

    /// Whether too little is left. Where that cannot be found out, writing will tell.
    pub(crate) fn is_full(&self) -> bool {
        let Some(directory) = &self.directory else { return false };
        let step = self.opened.elapsed().as_millis() / GOOD_FOR + 1;
        let step = u64::try_from(step).unwrap_or_default();
        let seen = self.seen.load(Ordering::Relaxed);
        if seen >> 1 == step {
            return seen & 1 == 1;
        }
        let is_full = room(directory).is_some_and(|bytes| bytes < LEAST);
        self.seen.store(step << 1 | u64::from(is_full), Ordering::Relaxed);
        is_full
    }
}

//! Checkpoints the write-ahead log (WAL) of `raft.db` on a separate thread, so that commits
//! continue. The writer then checkpoints the few pages added meanwhile, which lets SQLite restart
//! the WAL.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::time::{Duration, Instant};

use stead_sys::clock;

use super::file::LogFile;
use super::{LogError, lock};

/// Approximate pages between checkpoints: half of the preallocated WAL (see `file.rs`).
const EVERY_PAGES: u64 = 400;
/// Minimum interval between checkpoints in a burst. Each one delays commits by several fsyncs.
const REST: Duration = Duration::from_millis(100);
/// Pages that force a checkpoint within `MIN_INTERVAL`. The WAL grows once for them, by about 2.5
/// MiB.
const MOST_PAGES: u64 = 1400;

#[derive(Debug)]
pub(super) struct Checkpointer {
    shared: Arc<Shared>,
    /// Time of the last checkpoint request. `pages` counts the pages written since.
    ordered: Instant,
    pages: u64,
}

#[derive(Debug, Default)]
struct Shared {
    is_behind: AtomicBool,
    order: Mutex<Order>,
    changed: Condvar,
}

#[derive(Debug, Default, Clone, Copy, PartialEq)]
enum Order {
    #[default]
    Rest,
    Copy,
    Close,
}

impl Checkpointer {
    pub(super) fn start(file: LogFile) -> Result<Self, LogError> {
        let shared = Arc::new(Shared::default());
        let own = Arc::clone(&shared);
        // Never joined: the thread holds nothing that must be flushed, and exits promptly on
        // `Close`.
        drop(
            std::thread::Builder::new()
                .name("raft-checkpoint".to_owned())
                .spawn(move || own.work(&file))
                .map_err(|source| LogError::Thread { source })?,
        );
        Ok(Self { shared, ordered: clock::monotonic(), pages: 0 })
    }

    /// Records that the WAL grew by about `pages`, and requests a checkpoint if one is due.
    pub(super) fn grew(&mut self, pages: u64) {
        self.pages += pages;
        let due = if self.ordered.elapsed() < REST { MOST_PAGES } else { EVERY_PAGES };
        if self.pages >= due {
            (self.ordered, self.pages) = (clock::monotonic(), 0);
            self.order(Order::Copy);
        }
    }

    /// Returns true once after each background checkpoint. The writer then checkpoints the
    /// remainder.
    pub(super) fn is_behind(&self) -> bool {
        self.shared.is_behind.load(Ordering::Relaxed)
            && self.shared.is_behind.swap(false, Ordering::Relaxed)
    }

    fn order(&self, order: Order) {
        *lock(&self.shared.order) = order;
        self.shared.changed.notify_one();
    }
}

impl Drop for Checkpointer {
    fn drop(&mut self) {
        self.order(Order::Close);
    }
}

impl Shared {
    fn work(&self, file: &LogFile) {
        while self.next() == Order::Copy {
            match file.checkpoint() {
                Ok((pages, copied)) => {
                    tracing::trace!(pages, copied, "raft.db checkpoint");
                    self.is_behind.store(true, Ordering::Relaxed);
                }
                // The writer hits the same error and reports it.
                Err(error) => tracing::warn!(%error, "raft.db: checkpoint failed"),
            }
        }
    }

    fn next(&self) -> Order {
        let mut order = lock(&self.order);
        while *order == Order::Rest {
            order = self.changed.wait(order).unwrap_or_else(std::sync::PoisonError::into_inner);
        }
        let taken = *order;
        if taken == Order::Copy {
            *order = Order::Rest;
        }
        taken
    }
}

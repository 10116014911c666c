//! Copies the write-ahead log of `raft.db` into the file from a thread of its own, so that commits go on. What came
//! meanwhile the writer copies itself, which is little: then the log starts again at its beginning.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::time::{Duration, Instant};

use stead_sys::clock;

use super::file::LogFile;
use super::{LogError, lock};

/// After about how many pages the write-ahead log is copied: half of what there is room for ([`super::file`]).
const EVERY_PAGES: u64 = 400;
/// Each copy holds commits up for several syncs. In a burst it waits so long after the last one …
const REST: Duration = Duration::from_millis(100);
/// … or for so many pages: for them the write-ahead log grows once, by about 2.5 MiB.
const MOST_PAGES: u64 = 1400;

#[derive(Debug)]
pub(super) struct Checkpointer {
    shared: Arc<Shared>,
    /// When the last copy was ordered, and how many pages came since.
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
        // Never waited for: it holds nothing that must be finished, and sees the order to close at once.
        drop(
            std::thread::Builder::new()
                .name("raft-checkpoint".to_owned())
                .spawn(move || own.work(&file))
                .map_err(|source| LogError::Thread { source })?,
        );
        Ok(Self { shared, ordered: clock::monotonic(), pages: 0 })
    }

    /// Tells that the write-ahead log grew by about so many pages.
    pub(super) fn grew(&mut self, pages: u64) {
        self.pages += pages;
        let due = if self.ordered.elapsed() < REST { MOST_PAGES } else { EVERY_PAGES };
        if self.pages >= due {
            (self.ordered, self.pages) = (clock::monotonic(), 0);
            self.order(Order::Copy);
        }
    }

    /// Whether the writer should copy what came meanwhile; says so once.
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
                // The writer meets the same trouble, and is the one whose failure counts.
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

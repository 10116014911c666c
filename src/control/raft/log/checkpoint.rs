//! Checkpoints the write-ahead log (WAL) of `raft.db` on a separate thread, so that commits
//! continue. The writer then checkpoints the few pages added meanwhile, which lets SQLite restart
//! the WAL.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::time::{Duration, Instant};

use stead_sys::clock;

use super::LogError;
use super::file::LogFile;
use crate::lock;

/// Approximate pages between checkpoints: half of the preallocated WAL (see `file.rs`).
const CHECKPOINT_PAGES: u64 = 400;
/// Minimum interval between checkpoints in a burst. Each one delays commits by several fsyncs.
const MIN_INTERVAL: Duration = Duration::from_millis(100);
/// Pages that force a checkpoint within `MIN_INTERVAL`. The WAL grows once for them, by about 2.5
/// MiB.
const MAX_PAGES: u64 = 1400;

#[derive(Debug)]
pub(super) struct Checkpointer {
    shared: Arc<Shared>,
    /// Time of the last checkpoint request. `pages` counts the pages written since.
    requested_at: Instant,
    pages: u64,
}

#[derive(Debug, Default)]
struct Shared {
    is_behind: AtomicBool,
    command: Mutex<Command>,
    changed: Condvar,
}

#[derive(Debug, Default, Clone, Copy, PartialEq)]
enum Command {
    #[default]
    Idle,
    Copy,
    Close,
}

impl Checkpointer {
    pub(super) fn start(file: LogFile) -> Result<Self, LogError> {
        let shared = Arc::new(Shared::default());
        let worker = Arc::clone(&shared);
        // Never joined: the thread holds nothing that must be flushed, and exits promptly on
        // `Close`.
        drop(
            std::thread::Builder::new()
                .name("raft-checkpoint".to_owned())
                .spawn(move || worker.work(&file))
                .map_err(|source| LogError::Thread { source })?,
        );
        Ok(Self { shared, requested_at: clock::monotonic(), pages: 0 })
    }

    /// Records that the WAL grew by about `pages`, and requests a checkpoint if one is due.
    pub(super) fn on_written(&mut self, pages: u64) {
        self.pages += pages;
        let due =
            if self.requested_at.elapsed() < MIN_INTERVAL { MAX_PAGES } else { CHECKPOINT_PAGES };
        if self.pages >= due {
            (self.requested_at, self.pages) = (clock::monotonic(), 0);
            self.command(Command::Copy);
        }
    }

    /// Returns true once after each background checkpoint. The writer then checkpoints the
    /// remainder.
    pub(super) fn is_behind(&self) -> bool {
        self.shared.is_behind.load(Ordering::Relaxed)
            && self.shared.is_behind.swap(false, Ordering::Relaxed)
    }

    fn command(&self, command: Command) {
        *lock(&self.shared.command) = command;
        self.shared.changed.notify_one();
    }
}

impl Drop for Checkpointer {
    fn drop(&mut self) {
        self.command(Command::Close);
    }
}

impl Shared {
    fn work(&self, file: &LogFile) {
        while self.next() == Command::Copy {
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

    fn next(&self) -> Command {
        let mut command = lock(&self.command);
        while *command == Command::Idle {
            command = self.changed.wait(command).unwrap_or_else(std::sync::PoisonError::into_inner);
        }
        let taken = *command;
        if taken == Command::Copy {
            *command = Command::Idle;
        }
        taken
    }
}

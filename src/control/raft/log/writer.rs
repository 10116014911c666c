//! The single writer of `raft.db`. It writes all queued requests in one transaction and then
//! notifies their callers. New requests queue during the fsync, so batches grow with the load.
//!
//! The writer retries while the disk is full. openraft treats a storage error as fatal, but a full
//! disk only needs an operator to free space.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use openraft::storage::IOFlushed;
use stead_sys::clock;
use tokio::sync::{oneshot, watch};

use super::LogError;
use super::checkpoint::Checkpointer;
use super::file::{LogFile, Row};
use crate::format::{StoredLogId, StoredVote};
use crate::lock;
use crate::types::{LogId, Types};

/// Maximum requests per transaction.
const MAX_BATCH_REQUESTS: usize = 1024;
/// Entries between writes of the committed log ID.
const COMMITTED_WRITE_INTERVAL: u64 = 4096;

/// Delay between attempts on a full or failing disk.
const WRITE_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Time the thread spins after a single-command batch that arrived within the same time.
///
/// A sequential client returns this quickly, and waking the thread costs a fifth of each write in a
/// virtual machine (`benches/api.rs`). InnoDB's log writer does the same. Larger batches amortize
/// the wake-up and need the CPU.
const SPIN_DURATION: Duration = Duration::from_micros(500);

type Done = oneshot::Sender<io::Result<()>>;

/// A request to the writer. Requests are processed in order.
pub(super) enum Request {
    Append(Vec<Row>, IOFlushed<Types>),
    Vote(StoredVote, Done),
    /// Deletes all entries at or after this index.
    Truncate(u64, Done),
    /// Marks entries up to this one as covered by the snapshot.
    Purge(StoredLogId, Done),
    Committed(Option<LogId>),
    Close,
}

/// Whether the log is writable.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum DiskState {
    #[default]
    Good,
    /// The disk has no free space.
    Full,
    /// The disk is read-only, has I/O errors, or the file cannot be opened.
    Failing,
}

/// Handle of the writer thread.
#[derive(Debug)]
pub(super) struct Writer {
    mailbox: Arc<Mailbox>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

#[derive(Default)]
struct Mailbox {
    queue: Mutex<VecDeque<Request>>,
    filled: Condvar,
    last_written: AtomicU64,
    disk: watch::Sender<DiskState>,
    transactions: AtomicU64,
    entries: AtomicU64,
    /// The latest committed log ID, and the index of the last one written.
    committed: Mutex<(Option<LogId>, u64)>,
}

impl std::fmt::Debug for Mailbox {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} requests", lock(&self.queue).len())
    }
}

impl Writer {
    /// Starts the thread. Rows below `purge_before` are deleted incrementally.
    pub(super) fn start(
        file: LogFile,
        checkpoints: LogFile,
        purge_before: u64,
    ) -> Result<Self, LogError> {
        let mailbox = Arc::new(Mailbox::default());
        let checkpointer = Checkpointer::start(checkpoints)?;
        let state = WriterState { file, checkpointer, purge_before, mailbox: Arc::clone(&mailbox) };
        let thread = std::thread::Builder::new()
            .name("raft-log".to_owned())
            .spawn(move || state.work())
            .map_err(|source| LogError::Thread { source })?;
        Ok(Self { mailbox, thread: Mutex::new(Some(thread)) })
    }

    pub(super) fn push(&self, request: Request) {
        lock(&self.mailbox.queue).push_back(request);
        self.mailbox.filled.notify_one();
    }

    /// Returns the index of the last durable entry.
    pub(super) fn last_written(&self) -> u64 {
        self.mailbox.last_written.load(Ordering::Acquire)
    }

    pub(super) fn disk(&self) -> DiskState {
        *self.mailbox.disk.borrow()
    }

    /// Subscribes to changes of the disk state.
    pub(super) fn subscribe_disk(&self) -> watch::Receiver<DiskState> {
        self.mailbox.disk.subscribe()
    }

    pub(super) fn set_committed(&self, committed: Option<LogId>) {
        lock(&self.mailbox.committed).0 = committed;
    }

    /// Returns the transactions and entries written since startup.
    pub(super) fn written(&self) -> (u64, u64) {
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        (count(&self.mailbox.transactions), count(&self.mailbox.entries))
    }

    /// Flushes the queue and joins the thread.
    pub(super) async fn close(&self) {
        self.push(Request::Close);
        let thread = lock(&self.thread).take();
        if let Some(thread) = thread {
            // A panic has already been printed by the panic hook.
            let _ended = tokio::task::spawn_blocking(move || thread.join().is_ok()).await;
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.push(Request::Close);
    }
}

struct WriterState {
    file: LogFile,
    checkpointer: Checkpointer,
    purge_before: u64,
    mailbox: Arc<Mailbox>,
}

/// Callers and counters of one transaction.
#[derive(Default)]
struct Waiting {
    callbacks: Vec<IOFlushed<Types>>,
    done: Vec<Done>,
    last: Option<u64>,
    rows: u64,
    commands: usize,
    bytes: usize,
}

impl WriterState {
    fn work(mut self) {
        let mut should_spin = false;
        loop {
            let idle = clock::monotonic();
            while should_spin
                && lock(&self.mailbox.queue).is_empty()
                && idle.elapsed() < SPIN_DURATION
            {
                std::thread::yield_now();
            }
            let batch = self.next_batch();
            let came_soon = idle.elapsed() < SPIN_DURATION;
            let closes = batch.iter().any(|request| matches!(request, Request::Close));
            let mut waiting = Waiting::default();
            let written = self.write(batch, &mut waiting);
            should_spin = came_soon && waiting.commands == 1;
            self.notify(waiting, &written);
            if closes {
                break;
            }
            if self.checkpointer.is_behind() {
                // SQLite restarts the write-ahead log only after a complete checkpoint.
                drop(self.file.checkpoint());
            }
        }
        drop(self.file.checkpoint());
    }

    fn next_batch(&self) -> Vec<Request> {
        let mut queue = lock(&self.mailbox.queue);
        while queue.is_empty() {
            queue =
                self.mailbox.filled.wait(queue).unwrap_or_else(std::sync::PoisonError::into_inner);
        }
        let count = queue.len().min(MAX_BATCH_REQUESTS);
        queue.drain(..count).collect()
    }

    fn write(&mut self, batch: Vec<Request>, waiting: &mut Waiting) -> rusqlite::Result<()> {
        // Collect all callers before anything can fail, so that each one is notified.
        let closes = batch.iter().any(|request| matches!(request, Request::Close));
        let work: Vec<Work> = batch.into_iter().map(|request| waiting.register(request)).collect();
        let committed = self.due_committed();
        loop {
            let written = self.transact(&work, committed);
            let state = written.as_ref().err().map_or(Some(DiskState::Good), disk_state);
            let now = state.unwrap_or(DiskState::Good);
            let is_changed = self.mailbox.disk.send_if_modified(|disk| {
                let before = std::mem::replace(disk, now);
                before != now
            });
            if is_changed {
                match &written {
                    Ok(()) => tracing::info!("raft.db is writable again"),
                    Err(error) => {
                        tracing::error!(%error, "failed to write raft.db; retrying");
                    }
                }
            }
            if now == DiskState::Full {
                // A burst may have filled the preallocated write-ahead log. A checkpoint lets
                // SQLite reuse that space.
                drop(self.file.checkpoint());
            }
            if now == DiskState::Good || closes || self.closes_within(WRITE_RETRY_INTERVAL) {
                return written;
            }
        }
    }

    /// Waits for `time`. Returns true early if a `Close` request arrives.
    fn closes_within(&self, time: Duration) -> bool {
        let closes = |queue: &VecDeque<Request>| queue.iter().any(|r| matches!(r, Request::Close));
        let queue = lock(&self.mailbox.queue);
        let waited = self.mailbox.filled.wait_timeout_while(queue, time, |queue| !closes(queue));
        let (queue, _) = waited.unwrap_or_else(std::sync::PoisonError::into_inner);
        closes(&queue)
    }

    fn transact(&mut self, work: &[Work], committed: Option<LogId>) -> rusqlite::Result<()> {
        let mut purge_before = self.purge_before;
        let result = self.file.transact(|file| {
            for one in work {
                write_one(file, one, &mut purge_before)?;
            }
            if let Some(committed) = committed {
                file.put("committed", &StoredLogId::from(committed))?;
            }
            if purge_before > 0 && !file.delete_some_before(purge_before)? {
                purge_before = 0;
            }
            Ok(())
        });
        if result.is_ok() {
            self.purge_before = purge_before;
        }
        result
    }

    /// Returns the committed log ID if it is due to be written.
    fn due_committed(&self) -> Option<LogId> {
        let mut known = lock(&self.mailbox.committed);
        let committed = known.0?;
        if committed.index < known.1.saturating_add(COMMITTED_WRITE_INTERVAL) {
            return None;
        }
        known.1 = committed.index;
        Some(committed)
    }

    fn notify(&mut self, waiting: Waiting, written: &rusqlite::Result<()>) {
        let result = || match written {
            Ok(()) => Ok(()),
            Err(error) => Err(io::Error::other(format!("raft.db: {error}"))),
        };
        if written.is_ok() {
            // A large entry takes its own page and also changes the parent page.
            let pages = 1 + waiting.bytes as u64 / 2048;
            self.checkpointer.on_written(pages);
            self.mailbox.transactions.fetch_add(1, Ordering::Relaxed);
            self.mailbox.entries.fetch_add(waiting.rows, Ordering::Relaxed);
            if let Some(last) = waiting.last {
                self.mailbox.last_written.store(last, Ordering::Release);
            }
        }
        // Complete only the last flush notification, which covers the earlier ones. openraft sleeps
        // for a millisecond when it receives two within a microsecond.
        let is_notice = |callback: &IOFlushed<Types>| matches!(callback, IOFlushed::Notify(_));
        let last = waiting.callbacks.iter().rposition(is_notice);
        for (at, callback) in waiting.callbacks.into_iter().enumerate() {
            if Some(at) == last || !is_notice(&callback) {
                callback.io_completed(result());
            }
        }
        for done in waiting.done {
            // The receiver is gone if openraft has stopped.
            let _gone = done.send(result()).is_err();
        }
    }
}

/// Maps an error to a disk state, or `None` if a retry cannot help. A retry rewrites the whole
/// transaction, so pages that the kernel dropped after a failed fsync are not lost.
fn disk_state(error: &rusqlite::Error) -> Option<DiskState> {
    use rusqlite::ErrorCode::{CannotOpen, DiskFull, ReadOnly, SystemIoFailure};
    match error.sqlite_error_code()? {
        DiskFull => Some(DiskState::Full),
        ReadOnly | SystemIoFailure | CannotOpen => Some(DiskState::Failing),
        _ => None,
    }
}

/// A request without its completion channel.
enum Work {
    Append(Vec<Row>),
    Vote(StoredVote),
    Truncate(u64),
    Purge(StoredLogId),
    Committed(StoredLogId),
    Nothing,
}

impl Waiting {
    fn register(&mut self, request: Request) -> Work {
        match request {
            Request::Append(rows, callback) => {
                self.callbacks.push(callback);
                self.last = rows.last().map(|row| row.position.index).or(self.last);
                self.rows += rows.len() as u64;
                self.commands += rows.iter().map(|row| row.text.commands()).sum::<usize>();
                self.bytes += rows.iter().map(|row| row.text.as_str().len()).sum::<usize>();
                Work::Append(rows)
            }
            Request::Vote(vote, done) => {
                self.done.push(done);
                Work::Vote(vote)
            }
            Request::Truncate(from, done) => {
                self.done.push(done);
                self.last = Some(from.saturating_sub(1));
                Work::Truncate(from)
            }
            Request::Purge(upto, done) => {
                self.done.push(done);
                Work::Purge(upto)
            }
            Request::Committed(committed) => {
                committed.map_or(Work::Nothing, |id| Work::Committed(id.into()))
            }
            Request::Close => Work::Nothing,
        }
    }
}

fn write_one(file: &LogFile, work: &Work, purge_before: &mut u64) -> rusqlite::Result<()> {
    match work {
        Work::Append(rows) => file.append(rows),
        Work::Vote(vote) => file.put("vote", vote),
        Work::Truncate(from) => file.delete_from(*from),
        Work::Purge(upto) => {
            *purge_before = upto.index.saturating_add(1);
            file.put("purged", upto)
        }
        Work::Committed(committed) => file.put("committed", committed),
        Work::Nothing => Ok(()),
    }
}

//! Persists the client state that must survive the agent: allocations, their progress and their
//! task handles.
//!
//! The journal is one SQLite file, `client.db`. Callers put rows into a pending map, where the
//! latest row of each key wins. They either continue ([`Journal::note`]) or wait until the row is
//! durable ([`Journal::commit`]). One thread writes all pending rows in one transaction, so many
//! allocations share an fsync.
//!
//! The name of every resource is derived from the allocation ID, and removal is idempotent. An
//! allocation whose row is durable before its first step can therefore be resumed or cleaned up
//! after a crash at any step.

mod groups;
mod records;
mod row;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use groups::GroupLists;
pub use row::{AllocRow, Entry, Recovered, TaskRow};
use rusqlite::{Connection, params};
use stead_sys::error::{self, ErrorKind};
use stead_sys::fs::preallocate_wal;
use tokio::sync::oneshot;

/// Failure to read or write the journal.
#[derive(Debug, Clone, thiserror::Error)]
pub enum JournalError {
    /// The file cannot be opened or read.
    #[error("journal `{}`: failed to {doing}", path.display())]
    Open {
        /// Path of the database.
        path: PathBuf,
        /// Operation that failed.
        doing: &'static str,
        /// Underlying error.
        #[source]
        source: Arc<rusqlite::Error>,
    },
    /// A transaction failed.
    #[error("failed to write the journal")]
    Write(#[source] Arc<rusqlite::Error>),
    /// A row could not be serialized.
    #[error("failed to encode the journal row of {of}")]
    Encode {
        /// Allocation ID or task name.
        of: String,
        /// Underlying error.
        #[source]
        source: Arc<serde_json::Error>,
    },
    /// The writer has been closed.
    #[error("journal is closed")]
    Closed,
}

impl JournalError {
    /// Returns the error class.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Open { .. } | Self::Write(_) | Self::Encode { .. } => ErrorKind::Internal,
            Self::Closed => ErrorKind::Unavailable,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    Alloc(String),
    Task(String, String),
    /// Kind and key.
    Record(String, String),
    Groups(String),
}

/// An encoded row, or `None` to delete it.
type Value = Option<String>;

type Waiter = oneshot::Sender<Result<(), JournalError>>;

#[derive(Debug, Default)]
struct Pending {
    rows: BTreeMap<Key, Value>,
    /// The latest version of every record, written or not.
    records: records::Records,
    groups: GroupLists,
    waiters: Vec<Waiter>,
    /// Whether there is a waiter, or a row that is not deferred.
    is_due: bool,
    closed: bool,
}

impl Pending {
    fn add(&mut self, entry: &Entry<'_>) -> Result<(), JournalError> {
        let (key, value) = match *entry {
            Entry::Alloc(row) => {
                let body = self.groups.encode(row, &mut self.rows)?;
                (Key::Alloc(row.alloc.id.to_string()), Some(body))
            }
            Entry::Task(id, name, row) => {
                (Key::Task(id.to_string(), name.to_owned()), Some(row::to_json(row, name)?))
            }
            Entry::Forget(id) => {
                self.groups.release(id);
                self.rows.retain(|key, _| !matches!(key, Key::Task(of, _) if of == id.as_str()));
                (Key::Alloc(id.to_string()), None)
            }
        };
        self.rows.insert(key, value);
        self.groups.collect(&mut self.rows);
        Ok(())
    }
}

#[derive(Debug, Default)]
struct Shared {
    /// Rows waiting to be written. Never held across a database write.
    pending: Mutex<Pending>,
    /// Signals pending work to the writer thread.
    wake: Condvar,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Pending> {
        // The map is consistent after every statement, so poisoning is harmless.
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Handle for writing to the journal. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Journal {
    shared: Arc<Shared>,
}

/// Owner of the writer thread. Closing or dropping it flushes the pending rows.
#[derive(Debug)]
pub struct Writer {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

impl Writer {
    /// Flushes the pending rows and stops the thread. Later writes fail.
    pub fn close(mut self) {
        self.shutdown();
    }

    fn shutdown(&mut self) {
        self.shared.lock().closed = true;
        self.shared.wake.notify_all();
        if let Some(thread) = self.thread.take() {
            // The panic hook has already logged a panic of the thread.
            drop(thread.join());
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.shutdown();
    }
}

impl Journal {
    /// Opens or creates the database and reads the previous agent's rows.
    pub fn open(path: &Path) -> Result<(Self, Writer, Recovered), JournalError> {
        let failed = |doing| {
            move |source: rusqlite::Error| JournalError::Open {
                path: path.to_owned(),
                doing,
                source: Arc::new(source),
            }
        };
        let connection = Connection::open(path).map_err(failed("open"))?;
        prepare(&connection).map_err(failed("prepare"))?;
        if let Err(error) = preallocate_wal(path, WAL_BYTES) {
            tracing::warn!(%error, "failed to preallocate the journal's WAL; tasks may not stop cleanly on a full disk");
        }
        let (recovered, groups) = read(&connection).map_err(failed("read"))?;
        let shared = Arc::new(Shared::default());
        shared.lock().groups = groups;
        shared.lock().records = records::read(&connection).map_err(failed("read"))?;
        let writer = Arc::clone(&shared);
        let thread = std::thread::Builder::new()
            .name("journal".to_owned())
            .spawn(move || run_writer(&writer, connection))
            .map_err(|error| rusqlite::Error::ToSqlConversionFailure(Box::new(error)))
            .map_err(failed("start the writer thread"))?;
        let writer = Writer { shared: Arc::clone(&shared), thread: Some(thread) };
        Ok((Self { shared }, writer, recovered))
    }

    /// Queues the entries without waiting for the write.
    pub fn note(&self, entries: Vec<Entry<'_>>) -> Result<(), JournalError> {
        self.enqueue(entries, None)
    }

    /// Queues an entry for the next transaction, without causing one. Until then, a crash loses it.
    pub(crate) fn defer(&self, entry: &Entry<'_>) -> Result<(), JournalError> {
        self.shared.lock().add(entry)
    }

    /// Writes the entries and waits until they are durable.
    pub async fn commit(&self, entries: Vec<Entry<'_>>) -> Result<(), JournalError> {
        let (sender, receiver) = oneshot::channel();
        self.enqueue(entries, Some(sender))?;
        receiver.await.unwrap_or(Err(JournalError::Closed))
    }

    fn enqueue(&self, entries: Vec<Entry<'_>>, waiter: Option<Waiter>) -> Result<(), JournalError> {
        self.enqueue_with(waiter, |pending| entries.into_iter().try_for_each(|it| pending.add(&it)))
    }

    /// The rows that `add` queues are written in one transaction.
    fn enqueue_with(
        &self,
        waiter: Option<Waiter>,
        add: impl FnOnce(&mut Pending) -> Result<(), JournalError>,
    ) -> Result<(), JournalError> {
        let mut pending = self.shared.lock();
        if pending.closed {
            return Err(JournalError::Closed);
        }
        pending.is_due = true;
        add(&mut pending)?;
        pending.waiters.extend(waiter);
        drop(pending);
        self.shared.wake.notify_one();
        Ok(())
    }
}

/// Preallocated size of the write-ahead log. Checkpoints normally keep it far smaller. On a full
/// disk, where checkpoints fail, it can still record the exits of many tasks.
const WAL_BYTES: u64 = 2 << 20;

/// Reads the journal without changing it. Its agent may be running.
pub fn inspect(path: &Path) -> Option<Recovered> {
    let flags = rusqlite::OpenFlags::SQLITE_OPEN_READ_ONLY;
    read(&Connection::open_with_flags(path, flags).ok()?).ok().map(|(recovered, _)| recovered)
}

fn prepare(connection: &Connection) -> rusqlite::Result<()> {
    connection.execute_batch(
        "PRAGMA journal_mode = WAL;
         PRAGMA synchronous = FULL;
         PRAGMA wal_autocheckpoint = 128;
         CREATE TABLE IF NOT EXISTS alloc (id TEXT PRIMARY KEY, body TEXT NOT NULL) WITHOUT ROWID;
         CREATE TABLE IF NOT EXISTS task (
             alloc TEXT NOT NULL, name TEXT NOT NULL, body TEXT NOT NULL,
             PRIMARY KEY (alloc, name)
         ) WITHOUT ROWID;
         CREATE TABLE IF NOT EXISTS job_groups (key TEXT PRIMARY KEY, body TEXT NOT NULL);
         CREATE TABLE IF NOT EXISTS record (
             kind TEXT NOT NULL, key TEXT NOT NULL, body TEXT NOT NULL,
             PRIMARY KEY (kind, key)
         ) WITHOUT ROWID;",
    )
}

fn read(connection: &Connection) -> rusqlite::Result<(Recovered, GroupLists)> {
    // A running agent may replace a list between two statements.
    let _snapshot = connection.unchecked_transaction()?;
    let (mut recovered, mut groups) = (Recovered::default(), GroupLists::read(connection)?);
    let mut allocs = connection.prepare("SELECT id, body FROM alloc")?;
    let mut rows = allocs.query([])?;
    while let Some(row) = rows.next()? {
        let (id, body): (String, String) = (row.get(0)?, row.get(1)?);
        recovered.add_alloc(&id, &body);
        if let Some((row, _)) = recovered.allocs.get_mut(id.as_str()) {
            groups.complete(row, &body);
        }
    }
    let mut tasks = connection.prepare("SELECT alloc, name, body FROM task")?;
    let mut rows = tasks.query([])?;
    while let Some(row) = rows.next()? {
        let (alloc, name): (String, String) = (row.get(0)?, row.get(1)?);
        recovered.add_task(&alloc, &name, &row.get::<_, String>(2)?);
    }
    Ok((recovered, groups))
}

/// Delay before retrying a failed write, which usually means a full disk.
const WRITE_RETRY_INTERVAL: Duration = Duration::from_secs(1);

fn run_writer(shared: &Shared, mut connection: Connection) {
    let mut is_failure_logged = false;
    loop {
        let (rows, waiters, closed) = {
            let mut pending = shared.lock();
            while !pending.is_due && !pending.closed {
                pending = shared.wake.wait(pending).unwrap_or_else(PoisonError::into_inner);
            }
            pending.is_due = false;
            let taken = std::mem::take(&mut pending.rows);
            (taken, std::mem::take(&mut pending.waiters), pending.closed)
        };
        let written = write(&mut connection, &rows).map_err(Arc::new);
        for waiter in waiters {
            // The waiter may have been cancelled.
            drop(waiter.send(written.clone().map_err(JournalError::Write)));
        }
        let mut pending = shared.lock();
        if !std::mem::replace(&mut is_failure_logged, written.is_err())
            && let Err(error) = &written
        {
            tracing::error!(error = %error::chain(error), "failed to write the journal; retrying");
        }
        if written.is_err() {
            pending.is_due = true;
            for (key, value) in rows {
                pending.rows.entry(key).or_insert(value);
            }
            if !closed {
                drop(shared.wake.wait_timeout(pending, WRITE_RETRY_INTERVAL));
                continue;
            }
        }
        if closed && (written.is_err() || pending.rows.is_empty()) {
            return;
        }
    }
}

fn write(connection: &mut Connection, rows: &BTreeMap<Key, Value>) -> rusqlite::Result<()> {
    if rows.is_empty() {
        return Ok(());
    }
    let transaction = connection.transaction()?;
    for (key, value) in rows {
        match (key, value) {
            (Key::Alloc(id), Some(body)) => transaction
                .prepare_cached("INSERT OR REPLACE INTO alloc (id, body) VALUES (?1, ?2)")?
                .execute(params![id, body])?,
            (Key::Alloc(id), None) => {
                transaction
                    .prepare_cached("DELETE FROM task WHERE alloc = ?1")?
                    .execute(params![id])?;
                transaction
                    .prepare_cached("DELETE FROM alloc WHERE id = ?1")?
                    .execute(params![id])?
            }
            (Key::Task(id, name), Some(body)) => transaction
                .prepare_cached(
                    "INSERT OR REPLACE INTO task (alloc, name, body) VALUES (?1, ?2, ?3)",
                )?
                .execute(params![id, name, body])?,
            (Key::Task(id, name), None) => transaction
                .prepare_cached("DELETE FROM task WHERE alloc = ?1 AND name = ?2")?
                .execute(params![id, name])?,
            (Key::Groups(key), Some(body)) => transaction
                .prepare_cached("INSERT OR REPLACE INTO job_groups (key, body) VALUES (?1, ?2)")?
                .execute(params![key, body])?,
            (Key::Groups(key), None) => transaction
                .prepare_cached("DELETE FROM job_groups WHERE key = ?1")?
                .execute(params![key])?,
            (Key::Record(kind, key), Some(body)) => transaction
                .prepare_cached(
                    "INSERT OR REPLACE INTO record (kind, key, body) VALUES (?1, ?2, ?3)",
                )?
                .execute(params![kind, key, body])?,
            (Key::Record(kind, key), None) => transaction
                .prepare_cached("DELETE FROM record WHERE kind = ?1 AND key = ?2")?
                .execute(params![kind, key])?,
        };
    }
    transaction.commit()
}

#[cfg(test)]
mod tests;

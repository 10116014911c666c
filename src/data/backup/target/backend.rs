//! Maps restic's file types to paths, retries failed operations, and records the cause of a
//! failure. The three kinds of target implement the smaller trait [`Store`].

use std::fmt;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use rustic_core::{
    ALL_FILE_TYPES, BytesList, ErrorKind, FileType, Id, ReadBackend, RusticError, RusticResult,
    WriteBackend,
};
use stead_sys::backoff::Backoff;
use stead_sys::{clock, ids};
use tokio::runtime::{Builder, Handle, Runtime};

use super::{Failure, TargetError};
use crate::lock;

/// Maximum size of a file that is read into memory.
pub(super) const MAX_FILE_BYTES: u64 = 1 << 30;
/// Maximum number of files of one type.
pub(super) const MAX_FILES: usize = 2_000_000;
/// Directory of unfinished files. restic does not read it.
pub(super) const TEMPORARY_DIR: &str = "tmp";
const TEMPORARY_PREFIX: &str = "stead-";
/// Age after which no writer can still use a temporary file.
const STALE_SECONDS: i64 = 24 * 3600;
/// Retry period until the target has responded once, so that a wrong address fails early.
const FIRST_RETRY_PERIOD: Duration = Duration::from_secs(2);
const RETRY_PERIOD: Duration = Duration::from_mins(2);
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(15));

pub(super) type StoreResult<T> = Result<T, TargetError>;

/// A file in a listing.
pub(super) struct Entry {
    /// Last component of the path.
    pub name: String,
    pub size: u64,
    /// Modification time in Unix seconds, if known.
    pub modified: Option<i64>,
}

/// File operations with paths relative to the repository. Each call is one idempotent attempt.
pub(super) trait Store: Send + Sync {
    /// Creates the repository's directory or bucket.
    fn create(&self) -> StoreResult<()>;
    /// Lists the files in `dir` and, if `is_nested`, in its subdirectories. A missing directory is
    /// empty.
    fn list(&self, dir: &str, is_nested: bool) -> StoreResult<Vec<Entry>>;
    fn size(&self, path: &str) -> StoreResult<u64>;
    /// Reads the file, or exactly the non-empty `range` of it.
    fn read(&self, path: &str, range: Option<Range<u64>>) -> StoreResult<Bytes>;
    /// Writes a file atomically and durably.
    fn write(&self, path: &str, content: &[Bytes]) -> StoreResult<()>;
    fn remove(&self, path: &str) -> StoreResult<()>;
}

/// An open target, for `rustic_core`.
pub struct Backend {
    url: String,
    store: Box<dyn Store>,
    is_append_only: bool,
    has_responded: AtomicBool,
    /// Set when a retry period has run out, so that queued operations do not each wait for another.
    is_down: AtomicBool,
    has_written: AtomicBool,
    has_seen_config: AtomicBool,
    last_error: Mutex<Option<TargetError>>,
}

impl Backend {
    pub(super) fn new(url: String, store: Box<dyn Store>, is_append_only: bool) -> Self {
        Self {
            url,
            store,
            is_append_only,
            has_responded: AtomicBool::new(false),
            is_down: AtomicBool::new(false),
            has_written: AtomicBool::new(false),
            has_seen_config: AtomicBool::new(false),
            last_error: Mutex::new(None),
        }
    }

    /// Returns the last error that was returned to `rustic_core`, which often replaces the cause.
    pub fn last_error(&self) -> Option<TargetError> {
        lock(&self.last_error).clone()
    }

    /// Removes the temporary files that interrupted writers left more than a day ago, and returns
    /// their number. The first write of a backend also does this.
    pub fn remove_stale_temporaries(&self) -> Result<usize, TargetError> {
        let oldest = clock::unix_nanos() / 1_000_000_000 - STALE_SECONDS;
        let mut stale = self.retry("list", TEMPORARY_DIR, |it| it.list(TEMPORARY_DIR, false))?;
        stale.retain(|file| {
            file.name.starts_with(TEMPORARY_PREFIX) && file.modified.is_some_and(|at| at < oldest)
        });
        for file in &stale {
            let path = format!("{TEMPORARY_DIR}/{}", file.name);
            self.retry("remove", &path, |store| found(store.remove(&path)))?;
        }
        Ok(stale.len())
    }

    fn retry<T>(
        &self,
        verb: &str,
        object: &str,
        attempt: impl Fn(&dyn Store) -> StoreResult<T>,
    ) -> StoreResult<T> {
        let (mut first_failure, mut delays) = (None, RETRY_BACKOFF.start());
        loop {
            let error = match attempt(&*self.store) {
                Ok(value) => {
                    self.has_responded.store(true, Ordering::Relaxed);
                    self.is_down.store(false, Ordering::Relaxed);
                    return Ok(value);
                }
                Err(error) => error,
            };
            if error.failure == Failure::Unreachable {
                let has_responded = self.has_responded.load(Ordering::Relaxed);
                let period = if has_responded { RETRY_PERIOD } else { FIRST_RETRY_PERIOD };
                let waited = first_failure.get_or_insert_with(clock::monotonic).elapsed();
                if waited + delays.peek() < period && !self.is_down.load(Ordering::Relaxed) {
                    tracing::debug!(%error, "retrying request to backup target");
                    #[expect(clippy::disallowed_methods, reason = "backoff on a blocking thread")]
                    std::thread::sleep(delays.advance());
                    continue;
                }
                self.is_down.store(true, Ordering::Relaxed);
            }
            let message = match error.failure {
                Failure::Unreachable => format!("failed to reach {}: {error}", self.url),
                Failure::Denied => format!("failed to access {}: {error}", self.url),
                _ => format!("failed to {verb} {object} in {}: {error}", self.url),
            };
            return Err(TargetError { message, ..error });
        }
    }

    fn run<T>(
        &self,
        verb: &str,
        object: &str,
        attempt: impl Fn(&dyn Store) -> StoreResult<T>,
    ) -> RusticResult<T> {
        self.retry(verb, object, attempt).map_err(|error| self.record(error))
    }

    fn record(&self, error: TargetError) -> Box<RusticError> {
        *lock(&self.last_error) = Some(error.clone());
        RusticError::with_source(ErrorKind::Backend, "the backup target failed", error)
    }

    /// Reads a file or a range of it. Unlike [`Self::last_error`], the error is never that of
    /// another thread.
    pub(crate) fn read(
        &self,
        tpe: FileType,
        id: &Id,
        range: Option<&Range<u64>>,
    ) -> Result<Bytes, TargetError> {
        let path = path_of(tpe, id);
        self.retry("read", &path, |store| match range.map(|range| range.end - range.start) {
            Some(0) => Ok(Bytes::new()),
            Some(length) if length > MAX_FILE_BYTES => Err(TargetError::too_long()),
            _ => store.read(&path, range.cloned()).or_else(|error| {
                if matches!(error.failure, Failure::NotFound | Failure::Damaged) {
                    self.check_attached(store)?;
                }
                Err(error)
            }),
        })
    }

    /// An unmounted disk must not pass for a repository that has lost files.
    fn check_attached(&self, store: &dyn Store) -> StoreResult<()> {
        let has_seen_config = self.has_seen_config.load(Ordering::Relaxed);
        if has_seen_config && found(store.size(FileType::Config.dirname()))?.is_none() {
            return Err(TargetError::new(Failure::Other, "the repository has disappeared")
                .with_hint("check that the target's disk is mounted"));
        }
        Ok(())
    }
}

impl fmt::Debug for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Backend({})", self.url)
    }
}

impl ReadBackend for Backend {
    fn location(&self) -> String {
        self.url.clone()
    }

    fn list_with_size(&self, tpe: FileType) -> RusticResult<Vec<(Id, u32)>> {
        let name = tpe.dirname();
        let narrow = |size: u64| u32::try_from(size).unwrap_or(u32::MAX);
        if tpe == FileType::Config {
            let size = self.run("read", name, |store| found(store.size(name)))?;
            self.has_seen_config.fetch_or(size.is_some(), Ordering::Relaxed);
            return Ok(size.map(|size| (Id::default(), narrow(size))).into_iter().collect());
        }
        let files = self.run("list", name, |store| {
            let files = store.list(name, tpe == FileType::Pack)?;
            if files.is_empty() {
                self.check_attached(store)?;
            }
            Ok(files)
        })?;
        let parse = |file: Entry| Some((Id::parse_some(&file.name, tpe)?, narrow(file.size)));
        Ok(files.into_iter().filter_map(parse).collect())
    }

    fn read_full(&self, tpe: FileType, id: &Id) -> RusticResult<Bytes> {
        self.read(tpe, id, None).map_err(|error| self.record(error))
    }

    fn read_partial(
        &self,
        tpe: FileType,
        id: &Id,
        _cacheable: bool,
        offset: u32,
        length: u32,
    ) -> RusticResult<Bytes> {
        let range = u64::from(offset)..u64::from(offset) + u64::from(length);
        self.read(tpe, id, Some(&range)).map_err(|error| self.record(error))
    }

    fn warmup_path(&self, tpe: FileType, id: &Id) -> String {
        path_of(tpe, id)
    }
}

impl WriteBackend for Backend {
    fn create(&self) -> RusticResult<()> {
        self.run("create", "a repository", |store| store.create())
    }

    fn write_bytes(
        &self,
        tpe: FileType,
        id: &Id,
        _cacheable: bool,
        content: BytesList,
    ) -> RusticResult<()> {
        if !self.is_append_only
            && !self.has_written.swap(true, Ordering::Relaxed)
            && let Err(error) = self.remove_stale_temporaries()
        {
            tracing::debug!(%error, "failed to remove stale temporary files");
        }
        let path = path_of(tpe, id);
        self.run("write", &path, |store| {
            store.write(&path, content.slice()).or_else(|error| {
                // An attempt whose response was lost can have stored the file, and the target
                // refuses to overwrite it.
                let is_stored = self.is_append_only
                    && error.failure != Failure::Unreachable
                    && store.read(&path, None).is_ok_and(|it| it == content.slice().concat());
                if is_stored { Ok(()) } else { Err(error) }
            })
        })
    }

    fn remove(&self, tpe: FileType, id: &Id, _cacheable: bool) -> RusticResult<()> {
        let path = path_of(tpe, id);
        let remove = |store: &dyn Store| {
            if self.is_append_only {
                return Err(TargetError::new(Failure::ReadOnly, "the target is append-only"));
            }
            found(store.remove(&path)).map(drop).map_err(|error| match error.failure {
                Failure::Denied => TargetError { failure: Failure::ReadOnly, ..error }.with_hint(
                    "allow the credentials to delete, or run `stead backup init -append-only`",
                ),
                _ => error,
            })
        };
        self.run("remove", &path, remove)
    }
}

fn path_of(tpe: FileType, id: &Id) -> String {
    let hex = id.to_hex();
    let (dir, name) = (tpe.dirname(), hex.as_str());
    match tpe {
        FileType::Config => dir.to_owned(),
        FileType::Pack => format!("{dir}/{}/{name}", &name[..2]),
        FileType::Index | FileType::Key | FileType::Snapshot => format!("{dir}/{name}"),
    }
}

/// Returns the top-level directories of a repository. restic needs `locks` even for reading.
pub(super) fn directories() -> impl Iterator<Item = &'static str> {
    ALL_FILE_TYPES.into_iter().map(FileType::dirname).chain(["locks", TEMPORARY_DIR])
}

/// Returns a new path for an unfinished file.
pub(super) fn temporary_path() -> String {
    format!("{TEMPORARY_DIR}/{TEMPORARY_PREFIX}{}", ids::uuid())
}

/// Maps [`Failure::NotFound`] to `None`.
pub(super) fn found<T>(result: StoreResult<T>) -> StoreResult<Option<T>> {
    match result {
        Err(error) if error.failure == Failure::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Fails if a listing has more than [`MAX_FILES`] entries.
pub(super) fn check_count(count: usize) -> StoreResult<()> {
    if count > MAX_FILES {
        return Err(TargetError::new(Failure::Other, "there are more than 2,000,000 files"));
    }
    Ok(())
}

/// Runtime with one thread that drives the connections of a store.
pub(super) struct IoThread {
    handle: Handle,
    runtime: Option<Runtime>,
}

impl IoThread {
    pub(super) fn start() -> StoreResult<Self> {
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(1).thread_name("backup-target").enable_all();
        let runtime = builder.build().map_err(|error| {
            TargetError::new(Failure::Other, format!("failed to start a thread: {error}"))
        })?;
        Ok(Self { handle: runtime.handle().clone(), runtime: Some(runtime) })
    }

    pub(super) fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.handle.block_on(future)
    }
}

impl Drop for IoThread {
    fn drop(&mut self) {
        // A normal drop would wait for a name lookup, and panic in an async task.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

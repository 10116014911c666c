//! The files of the access log.
//!
//! Workers append lines to a bounded buffer, and a thread writes it, so a slow disk loses lines and
//! delays no request. An old and a new proxy process may write the same file.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

/// The files in the proxy's log directory, newest first.
pub const LOG_FILES: [&str; 2] = ["access.log", "access.log.1"];
const MAX_BUFFER_BYTES: usize = 2 << 20;
/// Time for which lines are batched.
const FLUSH_DELAY: Duration = Duration::from_millis(50);

/// The buffer between the workers and the thread.
#[derive(Debug, Default)]
pub(super) struct Log {
    /// Size at which the newest file replaces the other, or 0 while the log is disabled.
    pub(super) max_file_bytes: AtomicU64,
    pub(super) dropped_lines: AtomicU64,
    /// Leaf lock.
    pending: Mutex<Pending>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Pending {
    lines: Vec<u8>,
    is_closed: bool,
}

/// The thread. Dropping it writes the remaining lines.
#[derive(Debug)]
pub(super) struct Writer {
    log: Arc<Log>,
    thread: Option<JoinHandle<()>>,
}

impl Log {
    fn pending(&self) -> MutexGuard<'_, Pending> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a line with its newline, or drops it if the buffer is full.
    pub(super) fn push(&self, line: &[u8]) {
        let mut pending = self.pending();
        if pending.lines.len() + line.len() > MAX_BUFFER_BYTES {
            self.dropped_lines.fetch_add(1, Relaxed);
            return;
        }
        if pending.lines.is_empty() {
            self.changed.notify_one();
        }
        pending.lines.extend_from_slice(line);
    }

    /// Waits for lines. Returns `None` once the log is closed and empty.
    fn next_batch(&self) -> Option<Vec<u8>> {
        let is_idle = |pending: &mut Pending| pending.lines.is_empty() && !pending.is_closed;
        let pending = self.changed.wait_while(self.pending(), is_idle).ok()?;
        let batched = self.changed.wait_timeout_while(pending, FLUSH_DELAY, |it| !it.is_closed);
        Some(std::mem::take(&mut batched.ok()?.0.lines)).filter(|lines| !lines.is_empty())
    }
}

impl Writer {
    pub(super) fn start(log: &Arc<Log>, dir: PathBuf) -> io::Result<Self> {
        let source = Arc::clone(log);
        let thread =
            std::thread::Builder::new().name("access-log".to_owned()).spawn(move || {
                while let Some(lines) = source.next_batch() {
                    let max_bytes =
                        Some(source.max_file_bytes.load(Relaxed)).filter(|max| *max > 0);
                    if append(&dir, &lines, max_bytes.unwrap_or(u64::MAX)).is_err() {
                        let count = memchr::memchr_iter(b'\n', &lines).count();
                        source.dropped_lines.fetch_add(count as u64, Relaxed);
                    }
                }
            })?;
        Ok(Self { log: Arc::clone(log), thread: Some(thread) })
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.log.pending().is_closed = true;
        self.log.changed.notify_one();
        drop(self.thread.take().map(JoinHandle::join));
    }
}

/// Opens the file for each batch, so that it may be rotated or deleted by others.
fn append(dir: &Path, lines: &[u8], max_bytes: u64) -> io::Result<()> {
    let [newest, older] = LOG_FILES.map(|name| dir.join(name));
    if fs::metadata(&newest).is_ok_and(|file| file.len() + lines.len() as u64 > max_bytes) {
        fs::rename(&newest, older)?;
    }
    let mut file = File::options().create(true).append(true).mode(0o600).open(newest)?;
    let length = file.metadata()?.len();
    // Half a line from a full disk would spoil the next one.
    file.write_all(lines).inspect_err(|_| file.set_len(length).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_files_hold_the_newest_lines() {
        let dir = tempfile::tempdir().unwrap();
        for line in ["1\n", "2\n", "3\n", "4\n", "5\n"] {
            append(dir.path(), line.as_bytes(), 4).unwrap();
        }
        let files = LOG_FILES.map(|name| fs::read_to_string(dir.path().join(name)).unwrap());
        assert_eq!(files, ["5\n", "3\n4\n"]);
    }

    #[test]
    fn lines_that_cannot_be_written_are_counted() {
        let (log, dir) = (Arc::new(Log::default()), tempfile::tempdir().unwrap());
        log.push(b"a\n");
        log.push(&vec![b'b'; MAX_BUFFER_BYTES]);
        assert_eq!(log.dropped_lines.load(Relaxed), 1);
        drop(Writer::start(&log, dir.path().join("missing")).unwrap());
        assert_eq!(log.dropped_lines.load(Relaxed), 2);
    }
}

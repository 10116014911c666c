//! File operations on one SFTP connection. Reads and writes are pipelined.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use russh_sftp::client::error::Error;
use russh_sftp::client::{Config, RawSftpSession};
use russh_sftp::extensions;
use russh_sftp::protocol::{FileAttributes, OpenFlags, StatusCode};
use stead_sys::text::excerpt;
use tokio::io::AsyncReadExt as _;
use tokio::process::{Child, Command};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::Credentials;
use super::ssh::{self, MemoryFile};
use crate::target::backend::{self, Entry, MAX_FILE_BYTES, StoreResult, found};
use crate::target::error::FULL;
use crate::target::location::SftpLocation;
use crate::target::{Failure, TargetError};

const LOGIN_TIMEOUT: Duration = Duration::from_mins(1);
/// Includes the time in the queue behind [`WINDOW_BYTES`] of other requests.
const REQUEST_TIMEOUT_SECONDS: u64 = 300;
/// Size of a read or write that every server accepts.
const MIN_CHUNK_BYTES: usize = 32 << 10;
const MAX_CHUNK_BYTES: usize = 128 << 10;
/// Data in flight for all threads together.
const WINDOW_BYTES: usize = 4 << 20;
const PARALLEL_LISTINGS: usize = 16;
/// Free space below which a failed write is attributed to a full disk.
const FULL_BYTES: u64 = 1 << 20;

pub(super) struct Session {
    raw: RawSftpSession,
    can_sync: bool,
    chunk_bytes: usize,
    window: Semaphore,
    /// Killed on drop. It also exits when this process dies, because its input closes.
    _ssh: Child,
    _files: Vec<MemoryFile>,
}

impl Session {
    pub(super) async fn open(at: &SftpLocation, credentials: &Credentials) -> StoreResult<Self> {
        let (command, files) = ssh::sftp_command(at, credentials)?;
        let child = Command::from(command).kill_on_drop(true).spawn();
        let mut child = child.map_err(|error| ssh::spawn_error("ssh", &error))?;
        let (Some(stdin), Some(stdout), Some(stderr)) =
            (child.stdin.take(), child.stdout.take(), child.stderr.as_mut())
        else {
            return Err(TargetError::new(Failure::Other, "`ssh` has no pipes"));
        };
        let config = Config { request_timeout_secs: REQUEST_TIMEOUT_SECONDS, ..Config::default() };
        let raw = RawSftpSession::new_with_config(tokio::io::join(stdout, stdin), config);
        let (mut stderr, mut output) = (stderr.take(64 << 10), Vec::new());
        let login = async {
            tokio::select! {
                Ok(version) = raw.init() => Some(version),
                // The output ends when `ssh` exits.
                _ = stderr.read_to_end(&mut output) => None,
            }
        };
        let Ok(Some(version)) = timeout(LOGIN_TIMEOUT, login).await else {
            return Err(ssh::explain(&String::from_utf8_lossy(&output)));
        };
        let mut chunk_bytes = MIN_CHUNK_BYTES;
        if version.extensions.contains_key(extensions::LIMITS) {
            let limits = raw.limits().await.map_err(explain)?;
            let limit = usize::try_from(limits.max_read_len.min(limits.max_write_len));
            chunk_bytes = limit.unwrap_or(usize::MAX).clamp(MIN_CHUNK_BYTES, MAX_CHUNK_BYTES);
        }
        Ok(Self {
            raw,
            can_sync: version.extensions.contains_key(extensions::FSYNC),
            chunk_bytes,
            window: Semaphore::new(WINDOW_BYTES / chunk_bytes),
            _ssh: child,
            _files: files,
        })
    }

    /// Creates a directory unless it exists.
    pub(super) async fn create_dir(&self, path: &str) -> StoreResult<()> {
        let Err(error) = self.raw.mkdir(path, with_mode(0o700)).await else { return Ok(()) };
        match self.raw.stat(path).await.map_err(explain) {
            Ok(_) => Ok(()),
            Err(lost) if lost.failure == Failure::Unreachable => Err(lost),
            Err(_) => {
                let parent = path.rsplit_once('/').map_or(".", |(parent, _)| parent);
                Err(self.explain_write(explain(error), parent).await)
            }
        }
    }

    pub(super) async fn list(&self, dir: &str, is_nested: bool) -> StoreResult<Vec<Entry>> {
        let (mut files, dirs) = self.read_dir(dir).await?;
        if is_nested {
            let mut listings = stream::iter(dirs.into_iter().filter(|name| name.len() == 2))
                .map(|name| async move { self.read_dir(&format!("{dir}/{name}")).await })
                .buffer_unordered(PARALLEL_LISTINGS);
            while let Some((more, _)) = listings.try_next().await? {
                files.extend(more);
                backend::check_count(files.len())?;
            }
        }
        Ok(files)
    }

    /// Returns the files, and the names of the subdirectories.
    async fn read_dir(&self, dir: &str) -> StoreResult<(Vec<Entry>, Vec<String>)> {
        let (mut files, mut dirs, mut count) = (Vec::new(), Vec::new(), 0);
        let Some(opened) = found(self.raw.opendir(dir).await.map_err(explain))? else {
            return Ok((files, dirs));
        };
        let result = loop {
            let page = match self.raw.readdir(opened.handle.as_str()).await {
                Ok(page) => page.files,
                Err(Error::Status(it)) if it.status_code == StatusCode::Eof => break Ok(()),
                Err(error) => break Err(explain(error)),
            };
            count += page.len().max(1);
            backend::check_count(count)?;
            for file in page {
                let (name, attrs) = (file.filename, file.attrs);
                if name == "." || name == ".." || name.contains('/') {
                    continue;
                }
                if attrs.file_type().is_dir() {
                    dirs.push(name);
                } else {
                    let modified = attrs.mtime.map(i64::from);
                    files.push(Entry { name, size: attrs.len(), modified });
                }
            }
        };
        self.close(opened.handle, result).await.map(|()| (files, dirs))
    }

    pub(super) async fn size(&self, path: &str) -> StoreResult<u64> {
        Ok(self.raw.stat(path).await.map_err(explain)?.attrs.len())
    }

    pub(super) async fn read(&self, path: &str, range: Option<Range<u64>>) -> StoreResult<Bytes> {
        let range = match range {
            Some(range) => range,
            None => 0..self.size(path).await?,
        };
        let length = Some(range.end - range.start).filter(|length| *length <= MAX_FILE_BYTES);
        let length = length.and_then(|length| usize::try_from(length).ok());
        let mut bytes = vec![0; length.ok_or_else(TargetError::too_long)?];
        let opened = self.raw.open(path, OpenFlags::READ, FileAttributes::empty()).await;
        let handle = opened.map_err(explain)?.handle;
        let offsets = (range.start..).step_by(self.chunk_bytes);
        let result = stream::iter(bytes.chunks_mut(self.chunk_bytes).zip(offsets))
            .map(|(chunk, offset)| self.read_chunk(&handle, offset, chunk))
            .buffer_unordered(WINDOW_BYTES / self.chunk_bytes)
            .try_collect::<()>()
            .await;
        self.close(handle, result).await.map(|()| bytes.into())
    }

    async fn read_chunk(&self, handle: &str, offset: u64, chunk: &mut [u8]) -> StoreResult<()> {
        let _permit = self.window.acquire().await;
        let mut done = 0;
        // A server may return less than was requested.
        while done < chunk.len() {
            let wanted = u32::try_from(chunk.len() - done).unwrap_or(u32::MAX);
            let read = self.raw.read(handle, offset + done as u64, wanted).await;
            let data = read.map_err(explain)?.data;
            let into = chunk.get_mut(done..done + data.len()).filter(|into| !into.is_empty());
            into.ok_or_else(TargetError::too_short)?.copy_from_slice(&data);
            done += data.len();
        }
        Ok(())
    }

    /// Writes `temporary` and renames it to `path`. Both are relative to `root`, which ends with a
    /// slash.
    pub(super) async fn write(
        &self,
        root: &str,
        temporary: &str,
        path: &str,
        content: &[Bytes],
    ) -> StoreResult<()> {
        let (from, to) = (format!("{root}{temporary}"), format!("{root}{path}"));
        let written = async {
            if found(self.upload(&from, content).await)?.is_none() {
                self.create_parents(root, temporary).await?;
                self.upload(&from, content).await?;
            }
            if self.raw.rename(from.as_str(), to.as_str()).await.is_ok() {
                return Ok(());
            }
            // SFTP does not replace a file. An attempt whose response was lost can have stored it.
            if let Some(stored) = found(self.read(&to, None).await)? {
                if stored != content.concat() {
                    return Err(TargetError::new(Failure::Other, "another file has this name"));
                }
                return self.remove(&from).await;
            }
            self.create_parents(root, path).await?;
            self.raw.rename(from.as_str(), to.as_str()).await.map(drop).map_err(explain)
        };
        match written.await {
            Err(error) if error.failure != Failure::Unreachable => {
                // The free space is measured before the partial file is removed.
                let error = self.explain_write(error, root).await;
                self.remove(&from).await.unwrap_or_default();
                Err(error)
            }
            result => result,
        }
    }

    async fn create_parents(&self, root: &str, path: &str) -> StoreResult<()> {
        for (end, _) in path.match_indices('/') {
            self.create_dir(&format!("{root}{}", &path[..end])).await?;
        }
        Ok(())
    }

    async fn upload(&self, path: &str, content: &[Bytes]) -> StoreResult<()> {
        let flags = OpenFlags::WRITE | OpenFlags::CREATE | OpenFlags::TRUNCATE;
        let handle = self.raw.open(path, flags, with_mode(0o600)).await.map_err(explain)?.handle;
        let offsets = (0_u64..).step_by(self.chunk_bytes);
        let mut result = stream::iter(chunks(content, self.chunk_bytes).zip(offsets))
            .map(|(slices, offset)| self.write_chunk(&handle, offset, slices))
            .buffer_unordered(WINDOW_BYTES / self.chunk_bytes)
            .try_collect::<()>()
            .await;
        if result.is_ok() && self.can_sync {
            result = self.raw.fsync(handle.as_str()).await.map(drop).map_err(explain);
        }
        self.close(handle, result).await
    }

    async fn write_chunk(&self, handle: &str, offset: u64, slices: Vec<&[u8]>) -> StoreResult<()> {
        let _permit = self.window.acquire().await;
        self.raw.write(handle, offset, slices.concat()).await.map(drop).map_err(explain)
    }

    pub(super) async fn remove(&self, path: &str) -> StoreResult<()> {
        self.raw.remove(path).await.map(drop).map_err(explain)
    }

    /// Closes a handle, and returns the first error.
    async fn close(&self, handle: String, result: StoreResult<()>) -> StoreResult<()> {
        if result.as_ref().is_err_and(|error| error.failure == Failure::Unreachable) {
            return result;
        }
        let closed = self.raw.close(handle).await;
        result.and_then(|()| closed.map(drop).map_err(explain))
    }

    /// Finds the cause of a failed write in `dir`. SFTP has no status for a full or read-only disk.
    async fn explain_write(&self, error: TargetError, dir: &str) -> TargetError {
        if error.failure == Failure::Denied {
            return TargetError::new(Failure::ReadOnly, "the account may not write there")
                .with_hint("check its permissions, and whether the path should be relative");
        }
        if error.failure != Failure::Other {
            return error;
        }
        match self.raw.statvfs(dir).await {
            Ok(disk) if disk.flags & 1 != 0 => {
                TargetError::new(Failure::ReadOnly, "the server's file system is read-only")
            }
            Ok(disk) if disk.blocks_avail.saturating_mul(disk.fragment_size) < FULL_BYTES => {
                TargetError::new(Failure::Full, FULL)
            }
            Ok(_) | Err(_) => error.with_hint("check the account's quota and free space"),
        }
    }
}

/// Regroups `content` into chunks of `size` bytes without copying. The last can be shorter.
fn chunks(content: &[Bytes], size: usize) -> impl Iterator<Item = Vec<&[u8]>> {
    let (mut parts, mut rest) = (content.iter(), &[][..]);
    std::iter::from_fn(move || {
        let (mut slices, mut missing) = (Vec::new(), size);
        while missing > 0 {
            if rest.is_empty() {
                let Some(part) = parts.next() else { break };
                rest = &part[..];
            }
            let (head, tail) = rest.split_at(missing.min(rest.len()));
            slices.push(head);
            (rest, missing) = (tail, missing - head.len());
        }
        (missing < size).then_some(slices)
    })
}

fn with_mode(mode: u32) -> FileAttributes {
    FileAttributes { permissions: Some(mode), ..FileAttributes::empty() }
}

fn explain(error: Error) -> TargetError {
    let lost = || TargetError::new(Failure::Unreachable, "the connection was lost");
    match error {
        Error::Status(status) => match status.status_code {
            StatusCode::NoSuchFile => {
                TargetError::new(Failure::NotFound, "no such file or directory")
            }
            StatusCode::PermissionDenied => TargetError::new(Failure::Denied, "permission denied")
                .with_hint("check the account's permissions on the directory"),
            StatusCode::Eof => TargetError::too_short(),
            StatusCode::NoConnection | StatusCode::ConnectionLost => lost(),
            _ => {
                let text = excerpt(&status.error_message);
                TargetError::new(Failure::Other, format!("the server responded with `{text}`"))
            }
        },
        Error::Timeout => TargetError::new(Failure::Unreachable, "no response for 5 minutes"),
        _ => lost(),
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::{Bytes, chunks};

    proptest! {
        #[test]
        fn chunks_are_full_and_in_order(parts in vec(vec(any::<u8>(), 0..20), 0..8), size in 1..9_usize) {
            let content: Vec<Bytes> = parts.iter().cloned().map(Bytes::from).collect();
            let found: Vec<Vec<u8>> = chunks(&content, size).map(|it| it.concat()).collect();
            let all = parts.concat();
            prop_assert_eq!(found, all.chunks(size).map(<[u8]>::to_vec).collect::<Vec<_>>());
        }
    }
}

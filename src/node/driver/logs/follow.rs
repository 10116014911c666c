//! Reads a task's log across its rotated files, optionally following new output.
//!
//! The files `<task>.<stdout|stderr>.<n>` form one stream, and offsets count over the files that
//! still exist. Waiting uses inotify(7), never polling. The task may be able to write to the
//! directory, so files are opened beneath it without following symlinks.

use std::fs::File;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::{fmt, io};

use futures::future::BoxFuture;
use nix::fcntl::OFlag;
use stead_sys::inotify::{Wanted, Watch};
use stead_sys::tasks::blocking;

use super::{Stream, indexes, open_dir, open_file};

/// Maximum bytes per read.
const CHUNK_SIZE: usize = 64 * 1024;

/// Start position in a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// Bytes from the start.
    Start(u64),
    /// Bytes from the end.
    End(u64),
}

/// Behaviour at the end of the log.
pub enum AtEnd {
    /// Stops reading.
    Stop,
    /// Waits for more output until the future reports that the task has exited. The future fails if
    /// the task's state can no longer be tracked.
    Wait(BoxFuture<'static, io::Result<()>>),
}

impl fmt::Debug for AtEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Stop => "Stop",
            Self::Wait(_) => "Wait",
        })
    }
}

/// A chunk of log output.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Piece {
    /// Name of the file that it was read from.
    pub file: String,
    /// File offset of the end of the chunk.
    pub offset: u64,
    /// Never empty.
    pub data: Vec<u8>,
}

/// A log reader.
#[derive(Debug)]
pub struct Follow {
    log: Log,
    at_end: AtEnd,
    /// `Some` while following.
    watch: Option<Watch>,
}

#[derive(Debug)]
struct Log {
    dir: OwnedFd,
    prefix: String,
    current: Option<Current>,
}

#[derive(Debug)]
struct Current {
    number: u64,
    file: File,
    at: u64,
}

impl Current {
    fn read(&mut self, prefix: &str) -> io::Result<Option<Piece>> {
        let mut data = vec![0; CHUNK_SIZE];
        let count = self.file.read_at(&mut data, self.at)?;
        data.truncate(count);
        self.at += count as u64;
        let chunk = Piece { file: format!("{prefix}.{}", self.number), offset: self.at, data };
        Ok((count > 0).then_some(chunk))
    }
}

impl Follow {
    /// Opens the log of `task` in `dir`.
    pub async fn open(
        dir: &Path,
        task: &str,
        stream: Stream,
        origin: Origin,
        at_end: AtEnd,
    ) -> io::Result<Self> {
        let (dir, prefix) = (dir.to_owned(), stream.prefix(task));
        blocking(move || {
            let dir = open_dir(&dir)?;
            let watch = match at_end {
                AtEnd::Stop => None,
                AtEnd::Wait(_) => Some(watch(&dir)?),
            };
            let mut log = Log { dir, prefix, current: None };
            log.seek(origin)?;
            Ok(Self { log, at_end, watch })
        })
        .await
    }

    /// Returns the next chunk and the reader, or `None` at the end.
    pub async fn next(self) -> io::Result<Option<(Piece, Self)>> {
        let Self { mut log, mut at_end, mut watch } = self;
        loop {
            let read = blocking(move || log.read().map(|chunk| (chunk, log)));
            let (chunk, rest) = read.await?;
            log = rest;
            if let Some(chunk) = chunk {
                return Ok(Some((chunk, Self { log, at_end, watch })));
            }
            let (AtEnd::Wait(last), Some(more)) = (&mut at_end, &watch) else { return Ok(None) };
            tokio::select! {
                biased;
                // A write between the read and this wait is already queued in the watch.
                changed = more.changed() => changed?,
                // The task has exited, so one more pass reads the remainder.
                exited = last => watch = exited.map(|()| None)?,
            }
        }
    }
}

impl Log {
    fn read(&mut self) -> io::Result<Option<Piece>> {
        loop {
            let Some(current) = &mut self.current else {
                match indexes(&self.dir, &self.prefix)?.first() {
                    Some(number) => self.current = self.start(*number)?,
                    None => return Ok(None),
                }
                continue;
            };
            if let Some(chunk) = current.read(&self.prefix)? {
                return Ok(Some(chunk));
            }
            let number = current.number;
            let numbers = indexes(&self.dir, &self.prefix)?;
            let Some(next) = numbers.into_iter().find(|next| *next > number) else {
                return Ok(None);
            };
            // The next file exists, so this one is complete. Read again in case it grew after the
            // read above.
            if let Some(current) = &mut self.current
                && let Some(chunk) = current.read(&self.prefix)?
            {
                return Ok(Some(chunk));
            }
            if let Some(next) = self.start(next)? {
                self.current = Some(next);
            }
        }
    }

    /// Opens file `number`. Returns `None` if it was deleted by rotation after being listed.
    fn start(&self, number: u64) -> io::Result<Option<Current>> {
        let name = format!("{}.{number}", self.prefix);
        match open_file(&self.dir, &name, OFlag::O_RDONLY) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            opened => Ok(Some(Current { number, file: File::from(opened?.0), at: 0 })),
        }
    }

    fn seek(&mut self, origin: Origin) -> io::Result<()> {
        let mut sized = Vec::new();
        for number in indexes(&self.dir, &self.prefix)? {
            if let Some(file) = self.start(number)? {
                let length = file.file.metadata()?.len();
                sized.push((file, length));
            }
        }
        let total: u64 = sized.iter().map(|(_, length)| length).sum();
        let mut skip = match origin {
            Origin::Start(offset) => offset.min(total),
            Origin::End(offset) => total - offset.min(total),
        };
        let last = sized.len().saturating_sub(1);
        for (position, (mut file, length)) in sized.into_iter().enumerate() {
            if skip < length || position == last {
                file.at = skip;
                self.current = Some(file);
                return Ok(());
            }
            skip -= length;
        }
        Ok(())
    }
}

/// Watches a directory for modified and created files.
fn watch(dir: &OwnedFd) -> io::Result<Watch> {
    let watch = Watch::new()?;
    watch.add(dir, Wanted::IN_MODIFY | Wanted::IN_CREATE | Wanted::IN_MOVED_TO)?;
    Ok(watch)
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use futures::FutureExt as _;
    use tokio::sync::oneshot;

    use super::*;

    fn write(dir: &Path, number: u64, text: &str) {
        std::fs::write(dir.join(format!("web.stdout.{number}")), text).unwrap();
    }

    async fn open(dir: &Path, origin: Origin, at_end: AtEnd) -> Follow {
        Follow::open(dir, "web", Stream::Stdout, origin, at_end).await.unwrap()
    }

    /// Reads the rest of a log.
    async fn all(mut log: Follow) -> String {
        let mut text = String::new();
        while let Some((chunk, rest)) = log.next().await.unwrap() {
            text.push_str(std::str::from_utf8(&chunk.data).unwrap());
            log = rest;
        }
        text
    }

    #[tokio::test]
    async fn offsets_count_over_all_files_that_are_there() {
        let dir = tempfile::tempdir().unwrap();
        for (number, text) in [(9, "abc"), (10, "def"), (11, "g")] {
            write(dir.path(), number, text);
        }
        for (origin, text) in [
            (Origin::Start(0), "abcdefg"),
            (Origin::Start(4), "efg"),
            (Origin::End(2), "fg"),
            (Origin::End(99), "abcdefg"),
            (Origin::Start(99), ""),
        ] {
            assert_eq!(all(open(dir.path(), origin, AtEnd::Stop).await).await, text, "{origin:?}");
        }
    }

    #[tokio::test]
    async fn follow_continues_in_the_next_file() {
        let dir = tempfile::tempdir().unwrap();
        let log = open(dir.path(), Origin::Start(0), AtEnd::Wait(pending().boxed())).await;
        write(dir.path(), 0, "one");
        let (chunk, log) = log.next().await.unwrap().unwrap();
        assert_eq!(chunk.data, b"one");
        write(dir.path(), 1, "two");
        let (chunk, _) = log.next().await.unwrap().unwrap();
        assert_eq!(
            (chunk.file.as_str(), chunk.data.as_slice()),
            ("web.stdout.1", b"two".as_slice())
        );
    }

    #[tokio::test]
    async fn follow_stops_when_the_task_exits() {
        let dir = tempfile::tempdir().unwrap();
        let (end, exited) = oneshot::channel::<()>();
        let exited = exited.map(|_| Ok(())).boxed();
        let log = open(dir.path(), Origin::Start(0), AtEnd::Wait(exited)).await;
        write(dir.path(), 0, "one");
        let (_, log) = log.next().await.unwrap().unwrap();
        write(dir.path(), 1, "last words");
        end.send(()).unwrap();
        assert_eq!(all(log).await, "last words");
    }

    #[tokio::test]
    async fn reader_ignores_a_replaced_log_directory() {
        let dir = tempfile::tempdir().unwrap();
        let (logs, away) = (dir.path().join("logs"), dir.path().join("away"));
        std::fs::create_dir(&logs).unwrap();
        write(&logs, 0, "one");
        let log = open(&logs, Origin::Start(0), AtEnd::Stop).await;
        std::fs::rename(&logs, &away).unwrap();
        std::fs::create_dir(&logs).unwrap();
        write(&logs, 7, "another");
        write(&away, 1, "two");
        assert_eq!(all(log).await, "onetwo");
    }

    #[tokio::test]
    async fn symlinked_log_file_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("/etc/hostname", dir.path().join("web.stdout.0")).unwrap();
        let opened = Follow::open(dir.path(), "web", Stream::Stdout, Origin::Start(0), AtEnd::Stop);
        assert!(opened.await.is_err());
    }
}

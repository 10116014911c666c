//! Log writer with size-based rotation.
//!
//! A file never exceeds its size limit, a line is split only if it cannot fit in one file, and at
//! most `max_files` files are retained.
//!
//! ```text
//! bytes ──► step ──► Write(n): write n bytes to the current file, continue with the rest
//!                └─► Next: close file n, open n+1, delete n+1-max_files
//! ```

use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::OwnedFd;
use std::path::Path;

use nix::fcntl::OFlag;
use nix::unistd::{UnlinkatFlags, unlinkat};
use stead_sys::clock;

use super::times::Recorder;
use super::{Stream, indexes, open_dir, open_file};

/// Rotation limits of one stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Policy {
    /// Number of files retained. At least 1.
    pub max_files: u64,
    /// Maximum file size in bytes. At least 1.
    pub max_file_size: u64,
}

/// Next action for the pending bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// Writes this many bytes to the current file.
    Write(usize),
    /// Rotates to the next file.
    Next,
}

/// Decides the next action when the current file holds `size` bytes.
fn step(policy: Policy, size: u64, bytes: &[u8]) -> Step {
    let free_bytes =
        usize::try_from(policy.max_file_size.saturating_sub(size)).unwrap_or(usize::MAX);
    if bytes.len() <= free_bytes {
        return Step::Write(bytes.len());
    }
    match bytes[..free_bytes].iter().rposition(|byte| *byte == b'\n') {
        Some(newline) => Step::Write(newline + 1),
        // The line does not fit in this file. Move it to the next one, unless it is too long for
        // any file.
        None if size > 0 && line_length(bytes) <= policy.max_file_size => Step::Next,
        None if free_bytes > 0 => Step::Write(free_bytes),
        None => Step::Next,
    }
}

fn line_length(bytes: &[u8]) -> u64 {
    let length = bytes.iter().position(|byte| *byte == b'\n').map_or(bytes.len(), |at| at + 1);
    length as u64
}

/// Log writer for one stream of one task.
#[derive(Debug)]
pub struct Writer {
    dir: OwnedFd,
    prefix: String,
    policy: Policy,
    index: u64,
    size: u64,
    file: File,
    times: Option<Recorder>,
}

impl Writer {
    /// Opens the stream, appending to its newest file. The directory must exist.
    pub fn open(dir: &Path, task: &str, stream: Stream, policy: Policy) -> io::Result<Self> {
        let policy = Policy {
            max_files: policy.max_files.max(1),
            max_file_size: policy.max_file_size.max(1),
        };
        let dir = open_dir(dir)?;
        let prefix = stream.prefix(task);
        let last = indexes(&dir, &prefix)?.last().copied().unwrap_or(0);
        let (index, file, size) = open_from(&dir, &prefix, last)?;
        let writer = Self { dir, prefix, policy, index, size, file, times: None };
        writer.remove_old()?;
        Ok(writer)
    }

    /// Also writes the time index, if the allocation of the log directory `dir` has one.
    pub(crate) fn with_times(self, dir: &Path) -> Self {
        Self { times: Recorder::open(dir), ..self }
    }

    /// Writes all of `bytes`, rotating as needed.
    pub fn write(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            match step(self.policy, self.size, bytes) {
                Step::Write(count) => {
                    if let Some(times) = &mut self.times {
                        times.record(&self.prefix, self.index, self.size, clock::unix_nanos());
                    }
                    self.file.write_all(&bytes[..count])?;
                    self.size += count as u64;
                    bytes = &bytes[count..];
                }
                Step::Next => self.rotate()?,
            }
        }
        Ok(())
    }

    fn rotate(&mut self) -> io::Result<()> {
        let (index, file, size) = open_from(&self.dir, &self.prefix, self.index + 1)?;
        (self.index, self.file, self.size) = (index, file, size);
        self.remove_old()
    }

    fn remove_old(&self) -> io::Result<()> {
        let Some(newest_expired) = (self.index + 1).checked_sub(self.policy.max_files + 1) else {
            return Ok(());
        };
        for index in indexes(&self.dir, &self.prefix)? {
            if index <= newest_expired {
                let name = format!("{}.{index}", self.prefix);
                // Ignore errors: the file may be gone already, or replaced by a directory.
                let _ = unlinkat(&self.dir, name.as_str(), UnlinkatFlags::NoRemoveDir);
                if let Some(times) = &self.times {
                    times.remove(&name);
                }
            }
        }
        Ok(())
    }
}

/// Opens the first usable file among the eight from `index` on. The task may have replaced some
/// with symlinks.
fn open_from(dir: &OwnedFd, prefix: &str, index: u64) -> io::Result<(u64, File, u64)> {
    let flags = OFlag::O_WRONLY | OFlag::O_APPEND | OFlag::O_CREAT;
    let mut last = None;
    for index in index..index.saturating_add(8) {
        match open_file(dir, &format!("{prefix}.{index}"), flags) {
            Ok((fd, stat)) => {
                return Ok((index, File::from(fd), u64::try_from(stat.st_size).unwrap_or(0)));
            }
            Err(error) => last = Some(error),
        }
    }
    Err(last.unwrap_or_else(|| io::Error::other("no usable log file name")))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const SMALL: Policy = Policy { max_files: 3, max_file_size: 10 };

    fn names(dir: &Path) -> Vec<String> {
        let mut names: Vec<String> = fs::read_dir(dir)
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        names.sort();
        names
    }

    #[test]
    fn line_is_split_only_if_no_file_can_hold_it() {
        assert_eq!(step(SMALL, 0, b"abc\n"), Step::Write(4));
        assert_eq!(step(SMALL, 8, b"abc\n"), Step::Next);
        assert_eq!(step(SMALL, 4, b"ab\nlonger\n"), Step::Write(3));
        assert_eq!(step(SMALL, 0, b"0123456789abcdef"), Step::Write(10));
        assert_eq!(step(SMALL, 10, b"x"), Step::Next);
        assert_eq!(step(SMALL, 4, b"0123456789abcdef"), Step::Write(6));
    }

    #[test]
    fn old_files_beyond_max_files_are_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let mut writer = Writer::open(dir.path(), "web", Stream::Stdout, SMALL).unwrap();
        for number in 0..10 {
            writer.write(format!("line {number}\n").as_bytes()).unwrap();
        }
        assert_eq!(names(dir.path()), ["web.stdout.7", "web.stdout.8", "web.stdout.9"]);
        assert_eq!(fs::read_to_string(dir.path().join("web.stdout.9")).unwrap(), "line 9\n");
    }

    #[test]
    fn new_writer_appends_to_the_last_file() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Writer::open(dir.path(), "web", Stream::Stderr, SMALL).unwrap();
        open().write(b"one\n").unwrap();
        open().write(b"two\n").unwrap();
        assert_eq!(fs::read_to_string(dir.path().join("web.stderr.0")).unwrap(), "one\ntwo\n");
    }

    #[test]
    fn symlinked_log_file_is_skipped() {
        let dir = tempfile::tempdir().unwrap();
        let victim = dir.path().join("victim");
        fs::write(&victim, "").unwrap();
        std::os::unix::fs::symlink(&victim, dir.path().join("web.stdout.0")).unwrap();
        let mut writer = Writer::open(dir.path(), "web", Stream::Stdout, SMALL).unwrap();
        writer.write(b"hello\n").unwrap();
        assert_eq!(fs::read_to_string(&victim).unwrap(), "");
        assert_eq!(fs::read_to_string(dir.path().join("web.stdout.1")).unwrap(), "hello\n");
    }

    proptest::proptest! {
        #[test]
        fn nothing_is_lost_or_reordered(chunks in proptest::collection::vec(
            proptest::collection::vec(proptest::prelude::prop_oneof![
                proptest::prelude::Just(b'\n'), proptest::prelude::any::<u8>()], 0..40), 0..20))
        {
            let dir = tempfile::tempdir().unwrap();
            let policy = Policy { max_files: 10_000, max_file_size: 16 };
            let mut writer = Writer::open(dir.path(), "t", Stream::Stdout, policy).unwrap();
            for chunk in &chunks {
                writer.write(chunk).unwrap();
            }
            let fd = open_dir(dir.path()).unwrap();
            let mut read = Vec::new();
            for index in indexes(&fd, "t.stdout").unwrap() {
                let bytes = fs::read(dir.path().join(format!("t.stdout.{index}"))).unwrap();
                proptest::prop_assert!(bytes.len() <= 16);
                read.extend(bytes);
            }
            proptest::prop_assert_eq!(read, chunks.concat());
        }
    }
}

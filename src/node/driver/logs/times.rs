//! The time index of a log file, which records when its bytes were written.
//!
//! Log files hold only the task's output. If the client has created the directory [`dir`], the shim
//! also writes an index there for each log file, under the same name. A record is the time in Unix
//! nanoseconds and the offset of a write, both as 8 little-endian bytes. The following bytes have
//! that time, up to the next record.

use std::fs::File;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use nix::fcntl::OFlag;
use nix::unistd::{UnlinkatFlags, unlinkat};

use super::{open_dir, open_file};

const RECORD_BYTES: u64 = 16;
/// An index may have this size, plus half that of its log file. Beyond it, short writes share a
/// record.
const BASE_INDEX_BYTES: u64 = 1 << 20;
/// Name of the directory of the indexes in the allocation's directory.
pub const DIR_NAME: &str = ".log-times";
/// Number of records that a reader loads at once.
const WINDOW_RECORDS: u64 = 512;

/// Returns the directory of the indexes for the log directory `<alloc>/alloc/logs`. Containers do
/// not see it.
pub fn dir(logs: &Path) -> PathBuf {
    logs.ancestors().nth(2).unwrap_or(logs).join(DIR_NAME)
}

/// Returns the time of each line, or part of one, in `data`, which is at `offset` in the log file
/// `name`. Returns none if the file has no index. Blocks.
pub fn of_lines(logs: &Path, name: &str, mut offset: u64, data: &[u8]) -> Vec<i64> {
    let index = open_dir(&dir(logs)).ok().and_then(|dir| Index::open(&dir, name));
    let Some(mut index) = index else { return Vec::new() };
    let time = |line: &[u8]| {
        let time = index.time_at(offset);
        offset += line.len() as u64;
        time
    };
    data.split_inclusive(|byte| *byte == b'\n').map_while(time).collect()
}

/// Writes the indexes of one stream. Failures are ignored: readers then see earlier times.
#[derive(Debug)]
pub(super) struct Recorder {
    dir: OwnedFd,
    /// The number of the current log file, and its index.
    file: Option<(u64, File)>,
    records: u64,
}

impl Recorder {
    /// Returns `None` if the allocation has no directory for indexes.
    pub(super) fn open(logs: &Path) -> Option<Self> {
        Some(Self { dir: open_dir(&dir(logs)).ok()?, file: None, records: 0 })
    }

    /// Records a write at `offset` of log file `number`. Call it before the write.
    pub(super) fn record(&mut self, prefix: &str, number: u64, offset: u64, now: i64) {
        if self.file.as_ref().is_none_or(|(current, _)| *current != number) {
            let (name, flags) = (format!("{prefix}.{number}"), OFlag::O_WRONLY | OFlag::O_CREAT);
            let Ok((fd, stat)) = open_file(&self.dir, &name, flags) else { return };
            self.records = u64::try_from(stat.st_size).unwrap_or(0) / RECORD_BYTES;
            self.file = Some((number, File::from(fd)));
        }
        let has_space = self.records * RECORD_BYTES < BASE_INDEX_BYTES + offset / 2;
        let Some((_, file)) = self.file.as_ref().filter(|_| has_space) else { return };
        let record = [now.to_le_bytes(), offset.to_le_bytes()];
        if file.write_all_at(record.as_flattened(), self.records * RECORD_BYTES).is_ok() {
            self.records += 1;
        }
    }

    /// Removes the index of a log file that was deleted.
    pub(super) fn remove(&self, name: &str) {
        unlinkat(&self.dir, name, UnlinkatFlags::NoRemoveDir).unwrap_or_default();
    }
}

#[derive(Debug, Clone, Copy)]
struct Record {
    time: i64,
    offset: u64,
}

/// Reads the index of one log file, as far as it was written when it was opened.
#[derive(Debug)]
pub(super) struct Index {
    file: File,
    records: u64,
    /// Consecutive records, and the position of the first.
    window: Vec<Record>,
    window_start: u64,
}

impl Index {
    /// Returns `None` if the log file has no index, or an empty one.
    pub(super) fn open(dir: &OwnedFd, name: &str) -> Option<Self> {
        let (fd, stat) = open_file(dir, name, OFlag::O_RDONLY).ok()?;
        let records = u64::try_from(stat.st_size).ok()? / RECORD_BYTES;
        (records > 0).then(|| Self {
            file: fd.into(),
            records,
            window: Vec::new(),
            window_start: 0,
        })
    }

    /// Returns the time of the byte at `offset`. Offsets must not decrease between calls.
    pub(super) fn time_at(&mut self, offset: u64) -> Option<i64> {
        let has_last = self.window_start + self.window.len() as u64 >= self.records;
        if self.window.last().is_none_or(|last| last.offset <= offset && !has_last) {
            self.window_start = self.partition(|record| record.offset <= offset).saturating_sub(1);
            self.window = self.read(self.window_start, WINDOW_RECORDS);
        }
        let after = self.window.partition_point(|record| record.offset <= offset);
        self.window.get(after.saturating_sub(1)).map(|record| record.time)
    }

    /// Returns an offset before which all bytes are older than `time`.
    pub(super) fn offset_at(&self, time: i64) -> Option<u64> {
        match self.partition(|record| record.time < time) {
            0 => Some(0),
            position => self.read(position, 1).first().map(|record| record.offset),
        }
    }

    /// Returns the number of leading records that satisfy `is_before`.
    fn partition(&self, is_before: impl Fn(&Record) -> bool) -> u64 {
        let (mut low, mut high) = (0, self.records);
        while low < high {
            let middle = low.midpoint(high);
            if self.read(middle, 1).first().is_some_and(&is_before) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }

    fn read(&self, first: u64, count: u64) -> Vec<Record> {
        let length = count.min(self.records.saturating_sub(first)) * RECORD_BYTES;
        let mut bytes = vec![0; usize::try_from(length).unwrap_or(0)];
        if self.file.read_exact_at(&mut bytes, first * RECORD_BYTES).is_err() {
            return Vec::new();
        }
        let record = |[time, offset]: &[[u8; 8]; 2]| Record {
            time: i64::from_le_bytes(*time),
            offset: u64::from_le_bytes(*offset),
        };
        bytes.as_chunks::<8>().0.as_chunks::<2>().0.iter().map(record).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_write_has_its_time_until_the_index_reaches_its_limit() {
        let root = tempfile::tempdir().unwrap();
        let logs = root.path().join("alloc/logs");
        std::fs::create_dir(dir(&logs)).unwrap();
        let mut recorder = Recorder::open(&logs).unwrap();
        for write in 0..100_000_u32 {
            recorder.record("t.stdout", 0, u64::from(write) * 2, write.into());
        }
        assert_eq!(of_lines(&logs, "t.stdout.0", 3, b"\na\na"), [1, 2, 3]);
        assert!(of_lines(&logs, "t.stdout.0", 199_998, b"a\n")[0] > 99_980);
        assert!(recorder.records * RECORD_BYTES <= BASE_INDEX_BYTES + 100_016);
        assert!(of_lines(&logs, "t.stderr.0", 0, b"a\n").is_empty());
    }
}

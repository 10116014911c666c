//! Reads a task's stdout and stderr as one sequence of lines with times.
//!
//! Times come from the [time index](super::times). Without one, a line has the modification time of
//! its file. All calls block, and none waits for more output.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;

use nix::fcntl::OFlag;

use super::times::{self, Index};
use super::{Stream, indexes, open_dir, open_file};

/// Longer lines are split, as in Docker.
const MAX_LINE_BYTES: usize = 16 << 10;
/// Bytes and lines that are read from a stream at once.
const CHUNK_BYTES: usize = 2 * MAX_LINE_BYTES;
const CHUNK_LINES: usize = 256;
/// A file's modification time can be this much earlier than its last write, in nanoseconds.
const MTIME_MARGIN_NANOS: i64 = 2_000_000_000;

/// A line of output, or a part of a long one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    pub stream: Stream,
    /// In Unix nanoseconds.
    pub time: i64,
    /// Includes the line break.
    pub data: Vec<u8>,
}

/// The lines to read. As in Docker, `tail` applies before the times, which are in Unix nanoseconds.
#[derive(Debug, Clone, Default)]
pub struct Selection {
    pub streams: Vec<Stream>,
    /// Number of existing lines, counted from the end.
    pub tail: Option<usize>,
    pub since: Option<i64>,
    pub until: Option<i64>,
}

/// Whether the task may still complete its last line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LastLine {
    /// A line without a line break is not returned yet.
    Wait,
    Flush,
}

/// A reader of the selected lines, oldest first.
#[derive(Debug)]
pub struct MergedLog {
    dirs: Dirs,
    cursors: Vec<Cursor>,
    selection: Selection,
    /// Lines to drop, because each stream starts `tail` lines before its own end.
    surplus: usize,
}

#[derive(Debug)]
struct Dirs {
    logs: OwnedFd,
    times: Option<OwnedFd>,
}

#[derive(Debug)]
struct Cursor {
    stream: Stream,
    prefix: String,
    file: Option<LogFile>,
    lines: VecDeque<Line>,
}

#[derive(Debug)]
struct LogFile {
    number: u64,
    name: String,
    file: File,
    offset: u64,
}

impl MergedLog {
    /// Opens the log of `task` in the log directory `dir`.
    pub fn open(dir: &Path, task: &str, selection: Selection) -> io::Result<Self> {
        let dirs = Dirs { logs: open_dir(dir)?, times: open_dir(&times::dir(dir)).ok() };
        let (mut cursors, mut found) = (Vec::new(), 0);
        for &stream in &selection.streams {
            let prefix = stream.prefix(task);
            let mut cursor = Cursor { stream, prefix, file: None, lines: VecDeque::new() };
            match (selection.tail, selection.since) {
                (Some(tail), _) => found += cursor.seek_tail(&dirs, tail)?,
                (None, Some(since)) => cursor.seek_time(&dirs, since)?,
                (None, None) => {}
            }
            cursors.push(cursor);
        }
        let surplus = found.saturating_sub(selection.tail.unwrap_or(0));
        Ok(Self { dirs, cursors, selection, surplus })
    }

    /// Applies [`Selection::tail`] to each stream instead of to both together.
    #[must_use]
    pub fn with_tail_per_stream(self) -> Self {
        Self { surplus: 0, ..self }
    }

    /// Returns the next lines, which may be none, or `None` at the current end of the log.
    pub fn read(&mut self, last_line: LastLine) -> io::Result<Option<Vec<Line>>> {
        // A stream that was read first may have got an earlier line while the other was read.
        for _ in 0..2 {
            for cursor in self.cursors.iter_mut().filter(|cursor| cursor.lines.is_empty()) {
                cursor.fill(&self.dirs, last_line)?;
            }
            if self.cursors.iter().all(|cursor| cursor.lines.is_empty()) {
                return Ok(None);
            }
        }
        let Selection { since, until, .. } = self.selection;
        let mut lines = None;
        loop {
            let waiting = self.cursors.iter_mut().filter(|cursor| !cursor.lines.is_empty());
            let Some(cursor) = waiting.min_by_key(|cursor| cursor.lines[0].time) else { break };

            if until.is_some_and(|until| cursor.lines[0].time > until) {
                break;
            }
            let Some(line) = cursor.lines.pop_front() else { break };
            let selected = lines.get_or_insert_with(Vec::new);
            if self.surplus > 0 {
                let is_continued = line.data.len() == MAX_LINE_BYTES && !line.data.ends_with(b"\n");
                self.surplus -= usize::from(!is_continued);
            } else if since.is_none_or(|since| line.time >= since) {
                selected.push(line);
            }
            // The stream's next line may be earlier than those of the other stream.
            if cursor.lines.is_empty() {
                break;
            }
        }
        Ok(lines)
    }
}

impl Cursor {
    /// Returns `None` if the file was deleted by rotation after being listed.
    fn open(&self, dirs: &Dirs, number: u64) -> io::Result<Option<LogFile>> {
        let name = format!("{}.{number}", self.prefix);
        match open_file(&dirs.logs, &name, OFlag::O_RDONLY) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            opened => Ok(Some(LogFile { number, name, file: opened?.0.into(), offset: 0 })),
        }
    }

    /// Moves to `tail` lines before the end. Returns the number of lines that follow.
    fn seek_tail(&mut self, dirs: &Dirs, tail: usize) -> io::Result<usize> {
        let mut found = 0;
        for number in indexes(&dirs.logs, &self.prefix)?.into_iter().rev() {
            let Some(mut file) = self.open(dirs, number)? else { break };
            found += file.seek_tail(tail - found)?;
            self.file = Some(file);
            if found == tail {
                break;
            }
        }
        Ok(found)
    }

    /// Skips output that is known to be older than `since`.
    fn seek_time(&mut self, dirs: &Dirs, since: i64) -> io::Result<()> {
        for number in indexes(&dirs.logs, &self.prefix)? {
            let Some(mut file) = self.open(dirs, number)? else { continue };
            let (length, modified) = (file.file.metadata()?.len(), file.modified()?);
            file.offset = match file.index(dirs) {
                Some(index) => index.offset_at(since).unwrap_or(length),
                None if modified < since.saturating_sub(MTIME_MARGIN_NANOS) => length,
                None => 0,
            };
            let has_newer = file.offset < length;
            self.file = Some(file);
            if has_newer {
                break;
            }
        }
        Ok(())
    }

    /// Reads the next lines, continuing in the next file if necessary.
    fn fill(&mut self, dirs: &Dirs, last_line: LastLine) -> io::Result<()> {
        loop {
            // Listed before the read: once the next file exists, the current one is complete.
            let current = self.file.as_ref().map(|file| file.number);
            let numbers = indexes(&dirs.logs, &self.prefix)?;
            let next = numbers.into_iter().find(|number| Some(*number) > current);
            if let Some(file) = &mut self.file {
                let last_line = if next.is_some() { LastLine::Flush } else { last_line };
                self.lines = file.read(dirs, self.stream, last_line)?;
            }
            let Some(next) = next.filter(|_| self.lines.is_empty()) else { return Ok(()) };
            match self.open(dirs, next)? {
                Some(file) => self.file = Some(file),
                None => return Ok(()),
            }
        }
    }
}

impl LogFile {
    fn index(&self, dirs: &Dirs) -> Option<Index> {
        Index::open(dirs.times.as_ref()?, &self.name)
    }

    fn modified(&self) -> io::Result<i64> {
        let metadata = self.file.metadata()?;
        Ok(metadata.mtime().saturating_mul(1_000_000_000).saturating_add(metadata.mtime_nsec()))
    }

    /// Like [`Cursor::seek_tail`], within this file.
    fn seek_tail(&mut self, tail: usize) -> io::Result<usize> {
        self.offset = self.file.metadata()?.len();
        if tail == 0 || self.offset == 0 {
            return Ok(0);
        }
        // The last byte belongs to the last line, even if it is a line break.
        let (mut end, mut found, mut buffer) = (self.offset - 1, 0, vec![0; CHUNK_BYTES]);
        while end > 0 {
            let length = usize::try_from(end).unwrap_or(CHUNK_BYTES).min(CHUNK_BYTES);
            end -= length as u64;
            self.file.read_exact_at(&mut buffer[..length], end)?;
            for at in (0..length).rev().filter(|at| buffer[*at] == b'\n') {
                found += 1;
                if found == tail {
                    self.offset = end + at as u64 + 1;
                    return Ok(found);
                }
            }
        }
        self.offset = 0;
        Ok(found + 1)
    }

    fn read(
        &mut self,
        dirs: &Dirs,
        stream: Stream,
        last_line: LastLine,
    ) -> io::Result<VecDeque<Line>> {
        let mut buffer = vec![0; CHUNK_BYTES];
        let count = self.file.read_at(&mut buffer, self.offset)?;
        let (mut rest, mut lines) = (&buffer[..count], VecDeque::new());
        if count == 0 {
            return Ok(lines);
        }
        // Opened after the read, so that it covers all these bytes.
        let (mut index, modified) = (self.index(dirs), self.modified()?);
        while !rest.is_empty() && lines.len() < CHUNK_LINES {
            let length = match rest.iter().take(MAX_LINE_BYTES).position(|byte| *byte == b'\n') {
                Some(at) => at + 1,
                None if rest.len() >= MAX_LINE_BYTES => MAX_LINE_BYTES,
                None if last_line == LastLine::Flush && count < CHUNK_BYTES => rest.len(),
                None => break,
            };
            let time = index.as_mut().and_then(|index| index.time_at(self.offset));
            let data = rest[..length].to_vec();
            lines.push_back(Line { stream, time: time.unwrap_or(modified), data });
            (rest, self.offset) = (&rest[length..], self.offset + length as u64);
        }
        Ok(lines)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::path::PathBuf;

    use proptest::prelude::*;

    use super::*;
    use crate::logs::times::Recorder;

    const SECOND: i64 = 1_000_000_000;
    const BOTH: [Stream; 2] = [Stream::Stdout, Stream::Stderr];

    /// Writes line `n` at second `n + 1`, and starts new files every `per_file` lines.
    fn write_log(root: &Path, lines: &[(bool, String)], per_file: usize) -> PathBuf {
        let logs = root.join("alloc/logs");
        std::fs::create_dir_all(&logs).unwrap();
        std::fs::create_dir_all(times::dir(&logs)).unwrap();
        let mut recorders = BOTH.map(|_| Recorder::open(&logs).unwrap());
        for (second, (at, (is_stderr, text))) in (1..).zip(lines.iter().enumerate()) {
            let (which, number) = (usize::from(*is_stderr), (at / per_file) as u64);
            let prefix = BOTH[which].prefix("t");
            let path = logs.join(format!("{prefix}.{number}"));
            let mut file = File::options().append(true).create(true).open(path).unwrap();
            recorders[which].record(
                &prefix,
                number,
                file.metadata().unwrap().len(),
                second * SECOND,
            );
            file.write_all(text.as_bytes()).unwrap();
        }
        logs
    }

    fn read_all(log: &mut MergedLog, last_line: LastLine) -> Vec<Line> {
        std::iter::from_fn(|| log.read(last_line).unwrap()).flatten().collect()
    }

    fn open(logs: &Path, mut selection: Selection) -> MergedLog {
        selection.streams = BOTH.to_vec();
        MergedLog::open(logs, "t", selection).unwrap()
    }

    #[test]
    fn long_lines_are_split_and_an_unfinished_one_waits() {
        let dir = tempfile::tempdir().unwrap();
        let text = format!("{}\nunfinished", "x".repeat(40_000));
        let mut log = open(&write_log(dir.path(), &[(false, text)], 1), Selection::default());
        let lengths =
            |lines: Vec<Line>| lines.iter().map(|line| line.data.len()).collect::<Vec<_>>();
        assert_eq!(lengths(read_all(&mut log, LastLine::Wait)), [16_384, 16_384, 7_233]);
        assert_eq!(lengths(read_all(&mut log, LastLine::Flush)), [10]);
    }

    #[test]
    fn times_continue_beyond_one_window_and_fall_back_to_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let logs = write_log(dir.path(), &vec![(false, "a\n".to_owned()); 1200], 2000);
        let times = || -> Vec<i64> {
            let lines = read_all(&mut open(&logs, Selection::default()), LastLine::Flush);
            lines.iter().map(|line| line.time / SECOND).collect()
        };
        assert_eq!(times(), (1..=1200).collect::<Vec<_>>());
        std::fs::remove_dir_all(times::dir(&logs)).unwrap();
        assert_eq!(times(), [logs.join("t.stdout.0").metadata().unwrap().mtime(); 1200]);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn selection_matches_a_filter_over_all_lines(
            lines in prop::collection::vec((any::<bool>(), "[a-z]{0,5}\n"), 0..20),
            per_file in 1..8_usize,
            tail in prop::option::of(0..25_usize),
            since in prop::option::of(0..22_i64),
            until in prop::option::of(0..22_i64),
        ) {
            let dir = tempfile::tempdir().unwrap();
            let (since, until) = (since.map(|at| at * SECOND), until.map(|at| at * SECOND));
            let selection = Selection { tail, since, until, ..Selection::default() };
            let mut log = open(&write_log(dir.path(), &lines, per_file), selection);
            let expected: Vec<Line> = (1..)
                .zip(&lines)
                .skip(lines.len().saturating_sub(tail.unwrap_or(usize::MAX)))
                .map(|(second, (is_stderr, text))| Line {
                    stream: BOTH[usize::from(*is_stderr)],
                    time: second * SECOND,
                    data: text.clone().into_bytes(),
                })
                .filter(|line| (since.unwrap_or(0)..=until.unwrap_or(i64::MAX)).contains(&line.time))
                .collect();
            prop_assert_eq!(read_all(&mut log, LastLine::Flush), expected);
        }
    }
}

//! Positions in a rotated log, and the search for one.
//!
//! The API's offsets count over the files that still exist, so they shift with each rotation. Each
//! frame names its file and the offset in it, and that pair never changes.
//!
//! Pure: no I/O, clock or randomness.

use std::fmt;

/// Distance from the end at which a search starts, and the margin for output during the search.
pub(super) const MARGIN_BYTES: u64 = 32 * 1024;
/// Maximum number of requests for one search. Each file after the target takes one.
const MAX_ATTEMPTS: u64 = 64;

/// A position in a log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    /// The number at the end of the file's name.
    pub(super) file: u64,
    pub(super) offset: u64,
}

impl Position {
    /// Parses `<file>.<offset>`.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (file, offset) = text.split_once('.')?;
        Some(Self { file: file.parse().ok()?, offset: offset.parse().ok()? })
    }

    pub(super) fn plus(self, bytes: usize) -> Self {
        Self { offset: self.offset.saturating_add(bytes as u64), ..self }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.file, self.offset)
    }
}

/// Consecutive bytes of one file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Chunk {
    pub(super) start: Position,
    pub(super) data: Vec<u8>,
    /// Offsets in the file, each with the Unix microseconds of the bytes that start there.
    pub(super) times: Vec<(u64, i64)>,
}

impl Chunk {
    pub(super) fn end(&self) -> Position {
        self.start.plus(self.data.len())
    }

    /// Returns the number of bytes before `position`.
    pub(super) fn len_before(&self, position: Position) -> usize {
        if position >= self.end() {
            return self.data.len();
        }
        usize::try_from(position.max(self.start).offset - self.start.offset).unwrap_or(0)
    }

    /// Returns each line, or part of one, with its offset in the file.
    pub(super) fn lines(&self) -> impl Iterator<Item = (u64, &[u8])> {
        self.data.split_inclusive(|byte| *byte == b'\n').scan(self.start, |at, line| {
            let offset = at.offset;
            *at = at.plus(line.len());
            Some((offset, line))
        })
    }

    pub(super) fn time_at(&self, offset: u64) -> Option<i64> {
        let after = self.times.partition_point(|(start, _)| *start <= offset);
        Some(self.times.get(after.checked_sub(1)?)?.1)
    }

    /// Removes and returns the first bytes.
    pub(super) fn take(&mut self, bytes: usize) -> Self {
        let rest = self.data.split_off(bytes.min(self.data.len()));
        let data = std::mem::replace(&mut self.data, rest);
        let head = Self { start: self.start, data, times: self.times.clone() };
        self.start = head.end();
        head
    }
}

/// Searches for a distance from the end of a log that lies shortly before a position.
#[derive(Debug)]
pub(super) struct Seek {
    target: Position,
    /// The distance for the next attempt.
    pub(super) distance: u64,
    max_distance: u64,
    previous: Option<Position>,
    attempts: u64,
}

impl Seek {
    /// If `target` is more than `max_distance` before the end, the search ends near the end.
    pub(super) fn new(target: Position, max_distance: u64) -> Self {
        Self { target, distance: MARGIN_BYTES, max_distance, previous: None, attempts: 0 }
    }

    /// Takes the position at which the last attempt began, or `None` if the log is empty. Returns
    /// whether that attempt is the result.
    pub(super) fn accepts(&mut self, first: Option<Position>) -> bool {
        let Some(first) = first.filter(|first| *first > self.target) else { return true };
        // The same position twice is the oldest one: rotation has deleted the target.
        if self.attempts >= MAX_ATTEMPTS || self.previous.replace(first) == Some(first) {
            return true;
        }
        self.attempts += 1;
        let known = if first.file == self.target.file { self.target.offset } else { 0 };
        let step = (first.offset - known).saturating_add(MARGIN_BYTES * self.attempts);
        self.distance = self.distance.saturating_add(step);
        if self.distance > self.max_distance || self.attempts == MAX_ATTEMPTS {
            (self.distance, self.attempts) = (MARGIN_BYTES, MAX_ATTEMPTS);
        }
        false
    }
}

//! Reads a server's log and replays its state, for debugging. Changes neither database, and may run
//! beside a running server.

use std::path::{Path, PathBuf};

use rusqlite::{Connection, OpenFlags, OptionalExtension as _};
use stead_state::disk::{Disk, DiskError};
use stead_state::{Command, State};

use crate::apply::StateDelta;
use crate::format::{EntryKind, FORMAT, StoredLogId};
use crate::storage_check::applied_log_id;

/// Failure to inspect a server's databases.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum InspectError {
    /// `raft.db` could not be read.
    #[error("failed to read raft.db")]
    Log(#[from] rusqlite::Error),
    /// `state.db` could not be read.
    #[error(transparent)]
    State(#[from] DiskError),
    /// A newer version of stead wrote the log.
    #[error("raft.db has format {0}, but this binary supports up to {FORMAT}")]
    NewerFormat(u32),
    /// An entry is not valid.
    #[error("failed to decode log entry {0}")]
    Entry(u64, #[source] serde_json::Error),
    /// The requested index cannot be reached from the stored state or from the start of the log.
    #[error("cannot replay to index {wanted}: expected an index from {first} to {last}")]
    OutOfRange {
        /// The requested index.
        wanted: i64,
        /// The oldest index that can be reached.
        first: u64,
        /// The newest index.
        last: u64,
    },
    /// The log has been purged beyond the stored state.
    #[error("state.db is missing or older than the first entry of raft.db")]
    StateLost,
}

/// An entry of the log.
#[derive(Debug)]
#[non_exhaustive]
pub struct LogEntry {
    /// Position in the log.
    pub index: u64,
    /// Term in which it was written.
    pub term: u64,
    /// `Blank`, `Commands` or `Membership`.
    pub kind: &'static str,
    /// JSON: null, a list of commands, or the members. It can contain secrets.
    pub body: String,
}

/// A read-only view of a server's log at one moment.
#[derive(Debug)]
pub struct LogReader {
    directory: PathBuf,
    connection: Connection,
    /// Index of the last purged entry.
    purged: Option<u64>,
}

impl LogReader {
    /// Opens `raft.db` in a server's directory.
    pub fn open(directory: &Path) -> Result<Self, InspectError> {
        let flags = OpenFlags::SQLITE_OPEN_READ_ONLY;
        let connection = Connection::open_with_flags(directory.join("raft.db"), flags)?;
        connection.execute_batch("BEGIN")?;
        let fact = |key: &str| {
            let query = "SELECT value FROM facts WHERE key = ?1";
            connection.query_row(query, [key], |row| row.get::<_, String>(0)).optional()
        };
        let format: u32 = fact("format")?.and_then(|text| text.parse().ok()).unwrap_or_default();
        if format > FORMAT {
            return Err(InspectError::NewerFormat(format));
        }
        let purged =
            fact("purged")?.and_then(|text| serde_json::from_str::<StoredLogId>(&text).ok());
        Ok(Self { directory: directory.to_owned(), connection, purged: purged.map(|id| id.index) })
    }

    /// Passes each entry to `visit`, oldest first.
    pub fn entries(&self, mut visit: impl FnMut(LogEntry)) -> Result<(), InspectError> {
        self.range(self.purged, u64::MAX, |entry| {
            visit(entry);
            Ok(())
        })
    }

    /// Returns the state after the entry `last_index`, including entries that are not committed. An
    /// index of 0 or less counts back from the last entry.
    pub fn replay(&self, last_index: i64) -> Result<State, InspectError> {
        // The log was opened first: a running server purges it only up to what `state.db` has.
        let loaded = Disk::read(&self.directory.join("state.db"))?;
        let applied = loaded.as_ref().and_then(|loaded| applied_log_id(&loaded.meta));
        let applied = applied.map(|id| id.index);
        if self.purged > applied {
            return Err(InspectError::StateLost);
        }
        let newest: Option<i64> =
            self.connection.query_row("SELECT max(idx) FROM log", [], |row| row.get(0))?;
        let last = newest.map(i64::cast_unsigned).max(applied).unwrap_or(0);
        let first = self.purged.and(applied).unwrap_or(0);
        let target = if last_index > 0 {
            Some(last_index.unsigned_abs())
        } else {
            last.checked_add_signed(last_index)
        };
        let Some(target) = target.filter(|target| (first..=last).contains(target)) else {
            return Err(InspectError::OutOfRange { wanted: last_index, first, last });
        };
        let (mut state, after) = match loaded {
            Some(loaded) if applied <= Some(target) => (loaded.state, applied),
            Some(_) | None => (State::new(), None),
        };
        self.range(after, target, |entry| {
            if entry.kind == COMMANDS {
                let commands: Vec<Command> = serde_json::from_slice(entry.body.as_bytes())
                    .map_err(|error| InspectError::Entry(entry.index, error))?;
                StateDelta::default().apply(&mut state, commands);
            }
            Ok(())
        })?;
        Ok(state)
    }

    /// Visits the entries after the index `after`, up to and including `last`.
    fn range(
        &self,
        after: Option<u64>,
        last: u64,
        mut visit: impl FnMut(LogEntry) -> Result<(), InspectError>,
    ) -> Result<(), InspectError> {
        let bound = |index: u64| i64::try_from(index).unwrap_or(i64::MAX);
        let mut query = self.connection.prepare(
            "SELECT idx, term, kind, body FROM log WHERE idx > ?1 AND idx <= ?2 ORDER BY idx",
        )?;
        let mut rows = query.query([after.map_or(-1, bound), bound(last)])?;
        while let Some(row) = rows.next()? {
            let kind = match row.get::<_, i64>(2)? {
                kind if kind == EntryKind::Blank as i64 => "Blank",
                kind if kind == EntryKind::Commands as i64 => COMMANDS,
                kind if kind == EntryKind::Membership as i64 => "Membership",
                _ => "Unknown",
            };
            let (index, term) = (row.get::<_, i64>(0)?, row.get::<_, i64>(1)?);
            let (index, term) = (index.cast_unsigned(), term.cast_unsigned());
            visit(LogEntry { index, term, kind, body: row.get(3)? })?;
        }
        Ok(())
    }
}

const COMMANDS: &str = "Commands";

//! The SQLite file `raft.db`: one row per log entry, plus a metadata table.

use std::fs::OpenOptions;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use rusqlite::{Connection, OptionalExtension as _, params};
use serde::Serialize;
use serde::de::DeserializeOwned;
use stead_sys::fs::preallocate_wal;

use super::Text;
use super::force_membership::{FENCED_KEY, REMOVED_KEY, RemovedPeers};
use crate::format::{
    DecodeError, EntryKind, FORMAT, MembershipConfig, StoredLogId, StoredVote, decode_entry,
};
use crate::types::{Entry, LogId, Vote};

/// Purged rows deleted per transaction, so that no transaction is slow.
const PURGE_BATCH_ROWS: u64 = 256;

/// Preallocated size of the write-ahead log.
const WAL_BYTES: u64 = 3 << 20;

/// Failure to open or read `raft.db`.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The file could not be created.
    #[error("failed to create raft log `{}`", path.display())]
    Create {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
    /// The file could not be opened or read.
    #[error("failed to read raft log `{}`", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: rusqlite::Error,
    },
    /// A metadata value could not be decoded.
    #[error("raft log `{}`: failed to decode `{key}`; another program modified the file", path.display())]
    Fact {
        /// The file.
        path: PathBuf,
        /// The metadata key.
        key: &'static str,
        /// The underlying error.
        #[source]
        source: serde_json::Error,
    },
    /// A newer version of stead wrote the file.
    #[error(
        "raft log `{}` has format {found}, but this binary supports up to {FORMAT}; hint: run \
         the newer binary again",
        path.display()
    )]
    NewerFormat {
        /// The file.
        path: PathBuf,
        /// The file's format version.
        found: u32,
    },
    /// A background thread could not be started.
    #[error("failed to start the raft log writer")]
    Thread {
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
}

/// Failure to read log entries.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error("failed to read raft log entries")]
    Rows(#[source] rusqlite::Error),
    #[error("raft log entry {index} has unknown kind {kind}")]
    Kind { index: u64, kind: i64 },
    #[error("invalid raft log")]
    Decode(#[source] DecodeError),
}

/// A row of the `log` table.
#[derive(Debug)]
pub(super) struct Row {
    pub(super) position: StoredLogId,
    pub(super) kind: EntryKind,
    pub(super) text: Text,
}

/// Metadata loaded when the log is opened.
#[derive(Debug)]
pub(super) struct LogMeta {
    pub(super) node: u64,
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
    pub(super) purged: Option<LogId>,
    pub(super) last: Option<LogId>,
    pub(super) lost: RemovedPeers,
    /// Rows below this index are purged but may not be deleted yet.
    pub(super) purge_before: u64,
}

/// A connection to `raft.db`.
#[derive(Debug)]
pub(super) struct LogFile {
    path: PathBuf,
    connection: Connection,
}

impl LogFile {
    /// Returns the last membership entry and its index.
    pub(super) fn membership(&self) -> Result<Option<(u64, MembershipConfig)>, LogError> {
        let newest = "SELECT idx, body FROM log WHERE kind = 2 ORDER BY idx DESC LIMIT 1";
        let found: Option<(i64, String)> = self.query(|file| {
            file.query_row(newest, [], |row| Ok((row.get(0)?, row.get(1)?))).optional()
        })?;
        let (index, text) = found.unzip();
        let membership = self.decode("membership", text)?;
        Ok(index.map(i64::cast_unsigned).zip(membership))
    }

    /// Opens or creates the file for its single writer.
    pub(super) fn open(path: &Path) -> Result<(Self, LogMeta), LogError> {
        OpenOptions::new()
            .create(true)
            .append(true)
            .mode(0o600)
            .open(path)
            .map_err(|source| LogError::Create { path: path.to_owned(), source })?;
        let read = |source| LogError::Read { path: path.to_owned(), source };
        let file = Self::connect(path)?;
        // Checkpoints run on another thread (`checkpoint.rs`), so that no commit waits for one.
        file.connection
            .execute_batch(
                "PRAGMA journal_mode=WAL; PRAGMA synchronous=FULL; PRAGMA wal_autocheckpoint=0; \
                 PRAGMA temp_store=MEMORY; PRAGMA cache_size=-1000;",
            )
            .map_err(read)?;
        file.create_tables().map_err(read)?;
        if let Err(error) = preallocate_wal(path, WAL_BYTES) {
            // The log still works, only more slowly.
            tracing::debug!(%error, "failed to preallocate the write-ahead log of raft.db");
        }
        let meta = file.meta()?;
        Ok((file, meta))
    }

    /// Opens an additional connection to an existing file.
    pub(super) fn reader(path: &Path) -> Result<Self, LogError> {
        let file = Self::connect(path)?;
        file.connection
            .execute_batch("PRAGMA synchronous=FULL; PRAGMA cache_size=-200;")
            .map_err(|source| LogError::Read { path: path.to_owned(), source })?;
        Ok(file)
    }

    fn connect(path: &Path) -> Result<Self, LogError> {
        let read = |source| LogError::Read { path: path.to_owned(), source };
        let connection = Connection::open(path).map_err(read)?;
        connection.busy_timeout(std::time::Duration::from_secs(5)).map_err(read)?;
        Ok(Self { path: path.to_owned(), connection })
    }

    fn create_tables(&self) -> rusqlite::Result<()> {
        let exists: Option<i64> = self
            .connection
            .query_row("SELECT 1 FROM sqlite_master WHERE name = 'log'", [], |row| row.get(0))
            .optional()?;
        if exists.is_some() {
            return Ok(());
        }
        let transaction = self.connection.unchecked_transaction()?;
        transaction.execute_batch(
            "CREATE TABLE facts (key TEXT PRIMARY KEY, value TEXT NOT NULL) WITHOUT ROWID;
             CREATE TABLE log (
                 idx INTEGER PRIMARY KEY, term INTEGER NOT NULL, node INTEGER NOT NULL,
                 kind INTEGER NOT NULL, body TEXT NOT NULL);",
        )?;
        self.put("format", &FORMAT)?;
        self.put("node", &stead_sys::ids::random_u64())?;
        transaction.commit()
    }

    fn meta(&self) -> Result<LogMeta, LogError> {
        let found: u32 = self.get("format")?.unwrap_or_default();
        if found > FORMAT {
            return Err(LogError::NewerFormat { path: self.path.clone(), found });
        }
        let purged: Option<StoredLogId> = self.get("purged")?;
        let read = |source| LogError::Read { path: self.path.clone(), source };
        let last = self.last().map_err(read)?.filter(|last| {
            // Purged rows that are not deleted yet are not part of the log.
            purged.is_none_or(|purged| last.index > purged.index)
        });
        Ok(LogMeta {
            node: self.get("node")?.unwrap_or_default(),
            vote: self.get::<StoredVote>("vote")?.map(Vote::from),
            committed: self.get::<StoredLogId>("committed")?.map(LogId::from),
            purged: purged.map(LogId::from),
            last: last.map(LogId::from),
            lost: RemovedPeers {
                ids: self.get(REMOVED_KEY)?.unwrap_or_default(),
                fenced: self.get(FENCED_KEY)?.unwrap_or_default(),
            },
            purge_before: purged.map_or(0, |purged| purged.index.saturating_add(1)),
        })
    }

    fn last(&self) -> rusqlite::Result<Option<StoredLogId>> {
        self.connection
            .query_row("SELECT term, node, idx FROM log ORDER BY idx DESC LIMIT 1", [], |row| {
                Ok(StoredLogId {
                    term: unsigned(row.get(0)?),
                    node: unsigned(row.get(1)?),
                    index: unsigned(row.get(2)?),
                })
            })
            .optional()
    }

    fn get<T: DeserializeOwned>(&self, key: &'static str) -> Result<Option<T>, LogError> {
        let text: Option<String> = self
            .connection
            .query_row("SELECT value FROM facts WHERE key = ?1", [key], |row| row.get(0))
            .optional()
            .map_err(|source| LogError::Read { path: self.path.clone(), source })?;
        self.decode(key, text)
    }

    /// Decodes a JSON value stored under `key`.
    pub(super) fn decode<T: DeserializeOwned>(
        &self,
        key: &'static str,
        text: Option<String>,
    ) -> Result<Option<T>, LogError> {
        text.map(|text| stead_sys::json::from_str(&text))
            .transpose()
            .map_err(|source| LogError::Fact { path: self.path.clone(), key, source })
    }

    /// Runs arbitrary queries and attaches the path to their error.
    pub(super) fn query<T>(
        &self,
        work: impl FnOnce(&Connection) -> rusqlite::Result<T>,
    ) -> Result<T, LogError> {
        work(&self.connection).map_err(|source| LogError::Read { path: self.path.clone(), source })
    }

    /// Returns the ID of the entry at `index` without loading its body.
    pub(super) fn id_at(&self, index: u64) -> rusqlite::Result<Option<StoredLogId>> {
        self.connection
            .prepare_cached("SELECT term, node FROM log WHERE idx = ?1")?
            .query_row([bound(index)], |row| {
                Ok(StoredLogId { term: unsigned(row.get(0)?), node: unsigned(row.get(1)?), index })
            })
            .optional()
    }

    /// Returns the entries in `from..to`.
    pub(super) fn entries(&self, from: u64, to: u64) -> Result<Vec<Entry>, ReadError> {
        let mut query = self
            .connection
            .prepare_cached(
                "SELECT idx, term, node, kind, body FROM log WHERE idx >= ?1 AND idx < ?2 ORDER BY idx",
            )
            .map_err(ReadError::Rows)?;
        let mut rows = query.query(params![bound(from), bound(to)]).map_err(ReadError::Rows)?;
        let mut found = Vec::new();
        while let Some(row) = rows.next().map_err(ReadError::Rows)? {
            let (position, kind, text) = entry_columns(row).map_err(ReadError::Rows)?;
            let kind = match kind {
                0 => EntryKind::Blank,
                1 => EntryKind::Commands,
                2 => EntryKind::Membership,
                _ => return Err(ReadError::Kind { index: position.index, kind }),
            };
            found.push(decode_entry(position, kind, text).map_err(ReadError::Decode)?);
        }
        Ok(found)
    }

    /// Runs `work` in one transaction, which is durable when this returns.
    pub(super) fn transact(
        &self,
        work: impl FnOnce(&Self) -> rusqlite::Result<()>,
    ) -> rusqlite::Result<()> {
        let run = |text| self.connection.prepare_cached(text)?.execute([]).map(drop);
        run("BEGIN")?;
        let done = work(self).and_then(|()| run("COMMIT"));
        if done.is_err() {
            // Fails if SQLite has already rolled back.
            drop(run("ROLLBACK"));
        }
        done
    }

    pub(super) fn append(&self, rows: &[Row]) -> rusqlite::Result<()> {
        let mut insert = self.connection.prepare_cached(
            "INSERT OR REPLACE INTO log (idx, term, node, kind, body) VALUES (?1, ?2, ?3, ?4, ?5)",
        )?;
        for row in rows {
            let StoredLogId { term, node, index } = row.position;
            let (kind, text) = (row.kind as i64, row.text.as_str());
            insert.execute(params![signed(index), signed(term), signed(node), kind, text])?;
        }
        Ok(())
    }

    pub(super) fn put<T: Serialize>(&self, key: &str, value: &T) -> rusqlite::Result<()> {
        let text = serde_json::to_string(value)
            .map_err(|error| rusqlite::Error::ToSqlConversionFailure(error.into()))?;
        self.connection
            .prepare_cached("INSERT OR REPLACE INTO facts (key, value) VALUES (?1, ?2)")?
            .execute(params![key, text])
            .map(drop)
    }

    /// Deletes all entries at or after `from`.
    pub(super) fn delete_from(&self, from: u64) -> rusqlite::Result<()> {
        self.connection
            .prepare_cached("DELETE FROM log WHERE idx >= ?1")?
            .execute([signed(from)])
            .map(drop)
    }

    /// Deletes a limited number of entries before `before`. Returns whether more may remain.
    pub(super) fn delete_some_before(&self, before: u64) -> rusqlite::Result<bool> {
        let deleted = self
            .connection
            .prepare_cached(
                "DELETE FROM log WHERE idx IN (SELECT idx FROM log WHERE idx < ?1 ORDER BY idx LIMIT ?2)",
            )?
            .execute(params![signed(before), signed(PURGE_BATCH_ROWS)])?;
        Ok(deleted as u64 == PURGE_BATCH_ROWS)
    }

    /// Runs a passive checkpoint. Returns the pages in the write-ahead log and the pages copied.
    pub(super) fn checkpoint(&self) -> rusqlite::Result<(i64, i64)> {
        self.connection
            .query_row("PRAGMA wal_checkpoint(PASSIVE)", [], |row| Ok((row.get(1)?, row.get(2)?)))
    }
}

fn entry_columns(row: &rusqlite::Row<'_>) -> rusqlite::Result<(StoredLogId, i64, String)> {
    let position = StoredLogId {
        index: unsigned(row.get(0)?),
        term: unsigned(row.get(1)?),
        node: unsigned(row.get(2)?),
    };
    Ok((position, row.get(3)?, row.get(4)?))
}

/// Clamps a range bound to SQLite's largest integer.
fn bound(index: u64) -> i64 {
    i64::try_from(index).unwrap_or(i64::MAX)
}

/// SQLite has only signed integers. The cast preserves all 64 bits, which server IDs need.
fn signed(number: u64) -> i64 {
    number.cast_signed()
}

fn unsigned(number: i64) -> u64 {
    number.cast_unsigned()
}

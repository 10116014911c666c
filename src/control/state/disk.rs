//! Persists the state in `state.db`, so that a server starts without replaying the log.
//!
//! Each row is stored as (table, key, JSON, modify index). Views make it easy to inspect: `sqlite3
//! state.db 'select value from jobs'`.
//!
//! The file may lag behind the in-memory state; the Raft log has the rest. The applied index is
//! written in the same transaction as the rows, so a crash leaves an older but consistent state.
//! Commits therefore need no fsync (`synchronous=NORMAL`).

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use rusqlite::{Connection, OpenFlags, OptionalExtension as _, Transaction, params};
use stead_sys::error::ErrorKind;
use stead_sys::sort::CollectMap as _;

use super::key::{RowKey, Table};
use super::row::RowError;
use super::tables::State;

/// Version of the file format. Files with a newer version are rejected.
const FORMAT: u64 = 1;

/// Failure to use `state.db`.
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    /// The file could not be created.
    #[error("failed to create state file `{}`", path.display())]
    Create {
        /// Path of the file.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
    /// The file could not be opened or read.
    #[error("failed to read state file `{}`", path.display())]
    Read {
        /// Path of the file.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: rusqlite::Error,
    },
    /// The file could not be written.
    #[error("failed to write state file `{}`", path.display())]
    Write {
        /// Path of the file.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: rusqlite::Error,
    },
    /// The file could not be synced, so recent writes may not be durable.
    #[error("failed to sync state file `{}`", path.display())]
    Sync {
        /// Path of the file.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
    /// The file was written by a newer version.
    #[error(
        "state file `{}` has format {found}, but this binary supports up to {FORMAT}: run the \
         newer binary",
        path.display()
    )]
    NewerFormat {
        /// Path of the file.
        path: PathBuf,
        /// The file's format version.
        found: u64,
    },
    /// A row could not be decoded.
    #[error(transparent)]
    Row(RowError),
}

impl DiskError {
    /// Classifies the error for the caller.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::NewerFormat { .. } => ErrorKind::Invalid,
            Self::Create { .. }
            | Self::Sync { .. }
            | Self::Read { .. }
            | Self::Write { .. }
            | Self::Row(_) => ErrorKind::Internal,
        }
    }
}

/// Contents of the file.
#[derive(Debug)]
pub struct Loaded {
    /// The restored state.
    pub state: State,
    /// Key-value metadata saved with the state.
    pub meta: BTreeMap<String, String>,
}

/// An open `state.db`, owned by one thread.
#[derive(Debug)]
pub struct Disk {
    path: PathBuf,
    connection: Connection,
}

impl Disk {
    /// Opens or creates the file and loads all of it.
    pub fn open(path: &Path) -> Result<(Self, Loaded), DiskError> {
        // Rows contain node secrets. SQLite gives its WAL and shared-memory files the mode of the
        // main file.
        OpenOptions::new()
            .create(true)
            .append(true)
            .mode(0o600)
            .open(path)
            .map_err(|source| DiskError::Create { path: path.to_owned(), source })?;
        let read = |source| DiskError::Read { path: path.to_owned(), source };
        let connection = Connection::open(path).map_err(read)?;
        connection
            .execute_batch(
                "PRAGMA journal_mode=WAL; PRAGMA synchronous=NORMAL; PRAGMA temp_store=MEMORY; \
                 PRAGMA cache_size=-2000; PRAGMA wal_autocheckpoint=1000; \
                 PRAGMA journal_size_limit=16777216;",
            )
            .map_err(read)?;
        let disk = Self { path: path.to_owned(), connection };
        disk.create_tables().map_err(|source| disk.write_error(source))?;
        let loaded = disk.load()?;
        Ok((disk, loaded))
    }

    /// Loads all of the file without changing it. Returns `None` if it has no contents yet.
    pub fn read(path: &Path) -> Result<Option<Loaded>, DiskError> {
        if is_missing_or_empty(path) {
            return Ok(None);
        }
        let read = |source| DiskError::Read { path: path.to_owned(), source };
        let connection =
            Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_ONLY).map_err(read)?;
        // One transaction, so that all tables are from the same moment.
        connection.execute_batch("BEGIN").map_err(read)?;
        if !connection.table_exists(None::<&str>, "rows").map_err(read)? {
            return Ok(None);
        }
        Self { path: path.to_owned(), connection }.load().map(Some)
    }

    fn write_error(&self, source: rusqlite::Error) -> DiskError {
        DiskError::Write { path: self.path.clone(), source }
    }

    fn read_error(&self, source: rusqlite::Error) -> DiskError {
        DiskError::Read { path: self.path.clone(), source }
    }

    fn create_tables(&self) -> rusqlite::Result<()> {
        let exists: Option<i64> = self
            .connection
            .query_row("SELECT 1 FROM sqlite_master WHERE name = 'rows'", [], |row| row.get(0))
            .optional()?;
        if exists.is_some() {
            return Ok(());
        }
        let transaction = self.connection.unchecked_transaction()?;
        transaction.execute_batch(
            "CREATE TABLE meta (key TEXT PRIMARY KEY, value TEXT NOT NULL);
             CREATE TABLE rows (
                 tbl TEXT NOT NULL, key TEXT NOT NULL, value TEXT NOT NULL,
                 modify_index INTEGER NOT NULL, PRIMARY KEY (tbl, key));",
        )?;
        for table in Table::ALL {
            let name = table.name();
            transaction.execute_batch(&format!(
                "CREATE VIEW {name} AS SELECT key, value, modify_index FROM rows WHERE tbl = '{name}';"
            ))?;
        }
        put_meta(&transaction, "format", &FORMAT.to_string())?;
        transaction.commit()
    }

    fn load(&self) -> Result<Loaded, DiskError> {
        let meta = self.load_meta().map_err(|source| self.read_error(source))?;
        let number = |key: &str| meta.get(key).and_then(|text| text.parse::<u64>().ok());
        let found = number("format").unwrap_or_default();
        if found > FORMAT {
            return Err(DiskError::NewerFormat { path: self.path.clone(), found });
        }
        let mut state = State::new();
        for table in Table::ALL {
            self.load_table(&mut state, table)?;
        }
        let tables: BTreeMap<String, u64> = meta
            .get("table_indexes")
            .and_then(|text| stead_sys::json::from_str(text).ok())
            .unwrap_or_default();
        let tables = tables.iter().map(|(name, index)| (name.as_str(), *index));
        state.restore_indexes(number("index").unwrap_or_default(), tables);
        Ok(Loaded { state, meta })
    }

    fn load_meta(&self) -> rusqlite::Result<BTreeMap<String, String>> {
        let mut query = self.connection.prepare("SELECT key, value FROM meta")?;
        let rows = query.query_map([], |row| Ok((row.get(0)?, row.get(1)?)))?;
        rows.collect()
    }

    fn load_table(&self, state: &mut State, table: Table) -> Result<(), DiskError> {
        let read = |source| self.read_error(source);
        let mut query = self
            .connection
            .prepare_cached("SELECT key, value FROM rows WHERE tbl = ?1 ORDER BY key")
            .map_err(read)?;
        let mut rows = query.query([table.name()]).map_err(read)?;
        while let Some(row) = rows.next().map_err(read)? {
            let key = row.get_ref(0).and_then(|v| Ok(v.as_str()?)).map_err(read)?;
            let value = row.get_ref(1).and_then(|v| Ok(v.as_str()?)).map_err(read)?;
            state.restore_row(table, key, value).map_err(DiskError::Row)?;
        }
        Ok(())
    }

    /// Writes the given rows from `state`, its indexes and `meta` in one transaction. Rows that
    /// `state` no longer has are deleted.
    pub fn save<'a>(
        &mut self,
        state: &State,
        rows: impl IntoIterator<Item = &'a RowKey>,
        meta: &[(&str, String)],
    ) -> Result<(), DiskError> {
        let transaction = self.connection.unchecked_transaction();
        transaction
            .and_then(|transaction| {
                for row in rows {
                    put_row(&transaction, state, row)?;
                }
                put_indexes(&transaction, state, meta)?;
                transaction.commit()
            })
            .map_err(|source| self.write_error(source))
    }

    /// Replaces the file's contents with `state` in one transaction.
    pub fn replace(&mut self, state: &State, meta: &[(&str, String)]) -> Result<(), DiskError> {
        let transaction = self.connection.unchecked_transaction();
        transaction
            .and_then(|transaction| {
                transaction.execute("DELETE FROM rows", [])?;
                for row in state.row_keys() {
                    put_row(&transaction, state, &row)?;
                }
                put_indexes(&transaction, state, meta)?;
                transaction.commit()
            })
            .map_err(|source| self.write_error(source))
    }

    /// Makes everything saved so far durable.
    pub fn sync(&mut self) -> Result<(), DiskError> {
        self.connection
            .query_row("PRAGMA wal_checkpoint(PASSIVE)", [], |_| Ok(()))
            .map_err(|source| self.write_error(source))?;
        // With a concurrent reader, the checkpoint may leave the newest pages in the WAL, unsynced.
        let mut log = self.path.clone().into_os_string();
        log.push("-wal");
        match File::open(&log).and_then(|log| log.sync_data()) {
            Err(source) if source.kind() != std::io::ErrorKind::NotFound => {
                Err(DiskError::Sync { path: log.into(), source })
            }
            Ok(()) | Err(_) => Ok(()),
        }
    }
}

/// Returns whether the database at `path` is absent or has length zero, which SQLite treats alike.
pub fn is_missing_or_empty(path: &Path) -> bool {
    match std::fs::metadata(path) {
        Ok(file) => file.len() == 0,
        Err(error) => error.kind() == std::io::ErrorKind::NotFound,
    }
}

/// Reads every page of any SQLite database, and returns the first damage. A missing file has none.
pub fn check_integrity(path: &Path) -> Result<(), String> {
    if is_missing_or_empty(path) {
        return Ok(());
    }
    let verdict = Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_ONLY)
        .and_then(|file| file.query_row("PRAGMA quick_check(1)", [], |row| row.get::<_, String>(0)))
        .map_err(|error| error.to_string())?;
    if verdict == "ok" { Ok(()) } else { Err(verdict.replace('\n', " ")) }
}

fn put_row(transaction: &Transaction<'_>, state: &State, row: &RowKey) -> rusqlite::Result<()> {
    let (table, key) = (row.table().name(), row.text());
    if let Some((value, index)) = state.row_text(row) {
        transaction
            .prepare_cached(
                "INSERT INTO rows (tbl, key, value, modify_index) VALUES (?1, ?2, ?3, ?4) \
                 ON CONFLICT (tbl, key) DO UPDATE SET value = ?3, modify_index = ?4",
            )?
            .execute(params![table, key, value, signed(index)])?;
    } else {
        transaction
            .prepare_cached("DELETE FROM rows WHERE tbl = ?1 AND key = ?2")?
            .execute(params![table, key])?;
    }
    Ok(())
}

fn put_indexes(
    transaction: &Transaction<'_>,
    state: &State,
    meta: &[(&str, String)],
) -> rusqlite::Result<()> {
    put_meta(transaction, "index", &state.index().to_string())?;
    let tables: BTreeMap<&str, u64> =
        Table::ALL.into_iter().map(|table| (table.name(), state.table_index(table))).collect_map();
    // Serializing a map of strings to numbers cannot fail.
    let tables = serde_json::to_string(&tables).unwrap_or_default();
    put_meta(transaction, "table_indexes", &tables)?;
    for (key, value) in meta {
        put_meta(transaction, key, value)?;
    }
    Ok(())
}

fn put_meta(transaction: &Transaction<'_>, key: &str, value: &str) -> rusqlite::Result<()> {
    transaction
        .prepare_cached("INSERT OR REPLACE INTO meta (key, value) VALUES (?1, ?2)")?
        .execute(params![key, value])
        .map(drop)
}

/// Converts an index to SQLite's signed integer. Indexes never approach the limit.
fn signed(index: u64) -> i64 {
    i64::try_from(index).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::random_log;
    use crate::{Command, apply};

    fn apply_all(state: &mut State, commands: &[Command]) -> Vec<RowKey> {
        let mut rows = Vec::new();
        for command in commands {
            let index = state.index() + 1;
            rows.extend(apply(state, command, index).changes.into_iter().map(|c| c.row));
        }
        rows
    }

    fn texts(state: &State) -> Vec<(String, Option<String>)> {
        state
            .row_keys()
            .map(|key| (key.text(), state.row_text(&key).map(|(text, _)| text)))
            .collect()
    }

    #[test]
    fn changed_rows_are_enough_to_read_the_state_back() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state.db");
        let (mut state, mut max_allocs) = (State::new(), 0);
        for chunk in random_log(900).chunks(60) {
            let (mut disk, loaded) = Disk::open(&path).unwrap();
            assert_eq!(texts(&loaded.state), texts(&state));
            assert_eq!(loaded.state.index(), state.index());
            for table in Table::ALL {
                assert_eq!(loaded.state.table_index(table), state.table_index(table), "{table:?}");
            }
            let rows = apply_all(&mut state, chunk);
            max_allocs = max_allocs.max(state.allocs().count());
            disk.save(&state, &rows, &[("note", state.index().to_string())]).unwrap();
        }
        let (mut disk, loaded) = Disk::open(&path).unwrap();
        assert_eq!(loaded.meta["note"], "900");
        assert!(max_allocs > 3, "{max_allocs}");
        let mut other = State::new();
        apply_all(&mut other, &random_log(40));
        disk.replace(&other, &[]).unwrap();
        disk.sync().unwrap();
        drop(disk);
        assert_eq!(texts(&Disk::open(&path).unwrap().1.state), texts(&other));
        let mode = std::os::unix::fs::PermissionsExt::mode(
            &std::fs::metadata(&path).unwrap().permissions(),
        );
        assert_eq!(mode & 0o777, 0o600);
    }

    #[test]
    fn a_newer_format_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state.db");
        let (disk, _) = Disk::open(&path).unwrap();
        disk.connection.execute("UPDATE meta SET value = '2' WHERE key = 'format'", []).unwrap();
        drop(disk);
        let error = Disk::open(&path).unwrap_err();
        assert!(
            error.to_string().contains("has format 2, but this binary supports up to 1"),
            "{error}"
        );
    }

    #[test]
    fn error_names_the_corrupt_row() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state.db");
        let (disk, _) = Disk::open(&path).unwrap();
        disk.connection
            .execute("INSERT INTO rows VALUES ('jobs', 'default/a', '{', 1)", [])
            .unwrap();
        drop(disk);
        let error = Disk::open(&path).unwrap_err();
        assert!(error.to_string().contains("row `default/a` of `jobs`"), "{error}");
    }
}

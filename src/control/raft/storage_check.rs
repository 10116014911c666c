//! Checks `raft.db` and `state.db` for damage and for the loss of one of them. Changes neither file,
//! and may run beside a running server.

use std::collections::BTreeMap;
use std::path::Path;

use rusqlite::{Connection, OpenFlags, OptionalExtension as _};
use stead_state::State;
use stead_state::disk::{self, Disk, DiskError};
use stead_sys::error::chain;

use crate::format::{MembershipRecord, StoredLogId};
use crate::state_writer::{APPLIED, MEMBERSHIP};

/// A fault in a server's databases.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum StorageFault {
    /// `raft.db` is unreadable, for this reason.
    LogDamaged(String),
    /// `raft.db` is missing or empty, and is rebuilt from `state.db` at the next start.
    LogRebuildable,
    /// `raft.db` is missing or empty, and the cluster has other voters.
    LogLost,
    /// `state.db` is unreadable, for this reason.
    StateDamaged(String),
    /// `state.db` is missing or outdated, and the log no longer has the entries to rebuild it.
    StateLost,
}

/// Reads both databases in `directory` completely, for the server called `name`. Returns the stored
/// state, or `None` if there is none yet or a newer version wrote it.
pub fn check_storage(directory: &Path, name: &str) -> Result<Option<State>, StorageFault> {
    let (log_path, state_path) = (directory.join("raft.db"), directory.join("state.db"));
    disk::check_integrity(&log_path).map_err(StorageFault::LogDamaged)?;
    disk::check_integrity(&state_path).map_err(StorageFault::StateDamaged)?;
    // The log is read first: a running server purges it only up to what `state.db` has.
    let log = read_log(&log_path).map_err(|error| StorageFault::LogDamaged(error.to_string()))?;
    let loaded = match Disk::read(&state_path) {
        Ok(loaded) => loaded,
        Err(DiskError::NewerFormat { .. }) => return Ok(None),
        Err(error) => return Err(StorageFault::StateDamaged(chain(&error))),
    };
    let meta = loaded.as_ref().map(|loaded| &loaded.meta);
    let applied = meta.and_then(applied_log_id);
    if log.purged.map(|id| id.index) > applied.map(|id| id.index) {
        return Err(StorageFault::StateLost);
    }
    if applied.is_some() && !log.is_used {
        let voter = meta.and_then(|meta| only_voter(meta, name));
        return Err(voter.map_or(StorageFault::LogLost, |_| StorageFault::LogRebuildable));
    }
    Ok(loaded.map(|loaded| loaded.state))
}

/// Returns the last log entry that was applied to the state with this metadata.
pub(crate) fn applied_log_id(meta: &BTreeMap<String, String>) -> Option<StoredLogId> {
    stead_sys::json::from_str(meta.get(APPLIED)?).ok()?
}

/// Returns the ID of the server called `name`, if it is the only voter of the applied membership.
pub(crate) fn only_voter(meta: &BTreeMap<String, String>, name: &str) -> Option<u64> {
    let record: MembershipRecord = stead_sys::json::from_str(meta.get(MEMBERSHIP)?).ok()?;
    let voters: Vec<&u64> = record.circle.voters.iter().flatten().collect();
    let [voter] = voters[..] else { return None };
    (record.circle.members.get(voter)?.name == name).then_some(*voter)
}

/// The facts that show whether a log fits a state.
#[derive(Default)]
pub(crate) struct LogSummary {
    /// Whether the server has ever voted or stored an entry.
    pub(crate) is_used: bool,
    pub(crate) purged: Option<StoredLogId>,
}

pub(crate) fn read_log(path: &Path) -> rusqlite::Result<LogSummary> {
    if disk::is_missing_or_empty(path) {
        return Ok(LogSummary::default());
    }
    let log = Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_ONLY)?;
    if !log.table_exists(None::<&str>, "log")? {
        return Ok(LogSummary::default());
    }
    let fact = |key: &str| {
        let query = "SELECT value FROM facts WHERE key = ?1";
        log.query_row(query, [key], |row| row.get::<_, String>(0)).optional()
    };
    let purged = fact("purged")?.and_then(|text| stead_sys::json::from_str(&text).ok());
    let has_entries = log.query_row("SELECT EXISTS (SELECT 1 FROM log)", [], |row| row.get(0))?;
    Ok(LogSummary { is_used: has_entries || purged.is_some() || fact("vote")?.is_some(), purged })
}

//! Raft counters for `agent-info` and metrics. Pure: no I/O, clock or randomness.

/// Counters of one Raft server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RaftStats {
    /// Current term.
    pub term: u64,
    /// Index of the last log entry.
    pub last_log_index: u64,
    /// Index of the last applied entry.
    pub applied_index: u64,
    /// Index of the last entry that is durable in `state.db`.
    pub snapshot_index: u64,
    /// Index of the last purged entry.
    pub purged_index: u64,
    /// Synced transactions since startup.
    pub transactions: u64,
    /// Entries written since startup.
    pub entries: u64,
}

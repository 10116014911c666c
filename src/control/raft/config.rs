//! Configuration of a Raft server.

use std::path::PathBuf;
use std::sync::Arc;

use super::net::Transport;
use super::types::Member;

/// Configuration of a Raft server.
#[derive(Debug, Clone)]
pub struct RaftConfig {
    /// Location of the log and the state.
    pub storage: Storage,
    /// This server's record in the membership.
    pub member: Member,
    /// Behaviour when the server is not in a cluster yet.
    pub bootstrap: Bootstrap,
    /// Heartbeat, election and proposal timeouts.
    pub timing: Timing,
    /// Snapshot and log retention thresholds.
    pub retention: Retention,
    /// Network to the other servers.
    pub transport: Arc<dyn Transport>,
}

impl RaftConfig {
    /// Returns the configuration of an in-memory single-server cluster, for `-dev` and tests.
    pub fn in_memory() -> Self {
        Self {
            storage: Storage::Memory,
            member: Member { name: "dev".to_owned(), ..Member::default() },
            bootstrap: Bootstrap::Alone,
            timing: Timing::default(),
            retention: Retention::default(),
            transport: Arc::new(super::net::NullTransport),
        }
    }
}

/// Location of the log and the state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Storage {
    /// In memory. Everything is lost when the process exits.
    Memory,
    /// In `raft.db` and `state.db` in this directory, which is created if missing.
    Directory(PathBuf),
}

/// Behaviour of a server that is not in a cluster yet. Ignored once it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bootstrap {
    /// Bootstrap a single-server cluster (`bootstrap_expect = 1`).
    Alone,
    /// Wait for [`super::RaftHandle::bootstrap`], or for a leader to add this server.
    Wait,
}

/// Log retention, in entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    /// Entries between snapshots. A snapshot syncs the state, so that the log before it can be
    /// purged.
    pub snapshot_every: u64,
    /// Entries kept before the snapshot for followers that lag briefly. Followers further behind
    /// receive a snapshot.
    pub kept_entries: u64,
}

impl Default for Retention {
    fn default() -> Self {
        Self { snapshot_every: 4096, kept_entries: 2048 }
    }
}

/// Raft timeouts, in milliseconds. A single server does not wait for any of them.
///
/// Replacing a lost leader takes `election_max_ms` for its lease to expire, plus one random
/// election timeout. With the defaults that is less than two seconds. The election timeouts are
/// minimums, which grow with the measured round trip.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// Interval between the leader's heartbeats.
    pub heartbeat_ms: u64,
    /// Minimum time without a heartbeat before a server starts an election.
    pub election_min_ms: u64,
    /// Maximum of that time. The actual timeout is random, which makes split votes rare.
    pub election_max_ms: u64,
    /// Time a proposal waits for a quorum before it fails as unavailable.
    pub propose_ms: u64,
}

impl Default for Timing {
    fn default() -> Self {
        Self { heartbeat_ms: 250, election_min_ms: 600, election_max_ms: 800, propose_ms: 10_000 }
    }
}

impl Timing {
    /// Returns the defaults with Nomad's `raft_multiplier` applied. Heartbeats keep their interval,
    /// so that the servers of a cluster may have different multipliers.
    #[doc(hidden)]
    pub fn with_multiplier(multiplier: Option<u8>) -> Self {
        let (mut timing, factor) = (Self::default(), u64::from(multiplier.unwrap_or(1)));
        timing.election_min_ms *= factor;
        timing.election_max_ms *= factor;
        timing
    }
}

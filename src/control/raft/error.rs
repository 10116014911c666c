//! Errors of opening a server, proposing a command and handling an RPC.

use std::path::PathBuf;

use stead_state::disk::DiskError;
use stead_sys::error::ErrorKind;

use super::leadership::Peer;

/// Failure to open a Raft server.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The directory could not be created.
    #[error("failed to create raft directory `{}`", path.display())]
    Directory {
        /// The directory.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
    /// The log could not be opened.
    #[error(transparent)]
    Log(super::log::LogError),
    /// The state could not be opened.
    #[error(transparent)]
    State(DiskError),
    /// A forced recovery failed.
    #[error("failed to recover the cluster")]
    Recovery {
        /// The underlying error.
        #[source]
        source: super::recovery::RecoveryError,
    },
    /// The timeouts are inconsistent.
    #[error("invalid raft timing: {0}")]
    Timing(String),
    /// openraft failed to start.
    #[error("failed to start raft: {0}")]
    Start(String),
    /// The initial membership could not be written.
    #[error("failed to bootstrap raft: {0}")]
    Bootstrap(String),
}

impl OpenError {
    /// Returns the error class.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Timing(_) | Self::Recovery { .. } => ErrorKind::Invalid,
            Self::State(error) => error.kind(),
            Self::Directory { .. } | Self::Log(_) | Self::Start(_) | Self::Bootstrap(_) => {
                ErrorKind::Internal
            }
        }
    }
}

/// Failure to commit a proposal. A rejection by the state machine is a reply, not an error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This server is not the leader.
    #[error("this server is not the leader{}", leader.as_ref().map(|l| format!("; the leader is `{}`", l.member.name)).unwrap_or_default())]
    NotLeader {
        /// The leader, if known.
        leader: Option<Peer>,
    },
    /// The proposal queue is full.
    #[error("too many pending proposals; retry later")]
    Busy,
    /// No quorum is reachable. The proposal may still commit later.
    #[error("no quorum: {reason}")]
    Unavailable {
        /// The known cause and its remedy.
        reason: String,
    },
    /// The log's disk is full.
    #[error(
        "the server's data disk is full or rejects writes; hint: free some space and the \
         server resumes automatically; stopping jobs, purging variables and garbage \
         collection still work"
    )]
    NoSpace,
    /// The log's disk rejects writes for another reason.
    #[error(
        "the server's data disk rejects writes; hint: see the agent log for the cause; the \
         server resumes automatically once the disk is repaired"
    )]
    NoWrites,
    /// Leadership changed while the proposal was in flight. It may or may not have committed.
    #[error("leadership changed; hint: check whether the request took effect before retrying")]
    Unknown,
    /// The command could not be serialized.
    #[error("failed to encode the command: {0}")]
    Invalid(String),
    /// Raft was shut down or hit a fatal error.
    #[error("raft has stopped: {0}")]
    Stopped(String),
}

impl ProposeError {
    /// Returns `Unavailable` without a reason. `RaftHandle` fills it in.
    pub(crate) fn no_quorum() -> Self {
        Self::Unavailable { reason: String::new() }
    }

    /// Returns the error class.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::NotLeader { .. } | Self::Unavailable { .. } => ErrorKind::Unavailable,
            Self::NoSpace | Self::NoWrites | Self::Unknown => ErrorKind::Unavailable,
            Self::Busy => ErrorKind::Busy,
            Self::Invalid(_) => ErrorKind::Invalid,
            Self::Stopped(_) => ErrorKind::Internal,
        }
    }
}

/// Failure to handle a Raft RPC from another server.
#[derive(Debug, thiserror::Error)]
pub enum RpcError {
    /// The message could not be decoded.
    #[error("raft rpc: malformed message")]
    Malformed {
        /// The underlying error.
        #[source]
        source: serde_json::Error,
    },
    /// The message has another format version.
    #[error("raft rpc: unsupported format {found}: expected {}", super::format::FORMAT)]
    Format {
        /// The message's format version.
        found: u32,
    },
    /// The message is for another server, which used to have this address.
    #[error("raft rpc: addressed to server {wanted}, but this is server {own}")]
    Target {
        /// ID of the intended recipient.
        wanted: u64,
        /// ID of this server.
        own: u64,
    },
    /// The message is from another cluster.
    #[error("raft rpc: sent from cluster `{theirs}`, but this is cluster `{ours}`")]
    Cluster {
        /// The caller's cluster ID.
        theirs: String,
        /// This server's cluster ID.
        ours: String,
    },
    /// A forced recovery removed the caller.
    #[error(
        "raft rpc: server {from} was removed by a forced recovery; hint: start it without its \
         old data directory to rejoin as a new member"
    )]
    Lost {
        /// ID of the caller.
        from: u64,
        /// Whether the caller must fence itself. Servers removed by an older version were never
        /// notified, and may have become the real cluster since.
        told: bool,
    },
    /// This server is fenced.
    #[error("raft rpc: {0}")]
    Barred(&'static str),
    /// A log entry in the message could not be decoded.
    #[error("raft rpc: failed to decode entry {index}")]
    Entry {
        /// Index of the entry.
        index: u64,
        /// The underlying error.
        #[source]
        source: serde_json::Error,
    },
    /// A snapshot chunk arrived out of order.
    #[error("raft rpc: unexpected snapshot chunk {found}: expected {wanted}")]
    SnapshotPart {
        /// Number of the received chunk.
        found: u32,
        /// Number of the expected chunk.
        wanted: u32,
    },
    /// A snapshot row could not be decoded.
    #[error("raft rpc: failed to decode a snapshot row")]
    SnapshotRow {
        /// The underlying error.
        #[source]
        source: stead_state::RowError,
    },
    /// Raft was shut down or hit a fatal error.
    #[error("raft has stopped: {0}")]
    Stopped(String),
}

impl RpcError {
    /// Returns the error class.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Malformed { .. }
            | Self::Format { .. }
            | Self::Entry { .. }
            | Self::SnapshotRow { .. } => ErrorKind::Invalid,
            Self::Target { .. }
            | Self::Cluster { .. }
            | Self::Lost { .. }
            | Self::Barred(_)
            | Self::SnapshotPart { .. } => ErrorKind::Conflict,
            Self::Stopped(_) => ErrorKind::Unavailable,
        }
    }
}

//! Raft consensus: openraft over SQLite, with membership changes and recovery.
//!
//! This crate is one server of a cluster of one or more. [`RaftHandle::propose`] commits an
//! operation and applies it to the state. [`RaftHandle::state`] and [`RaftHandle::watch`] expose
//! the latest snapshot. The crate makes no decisions about jobs or nodes, and the caller supplies
//! the network through [`Transport`].
//!
//! ```text
//! propose ─▶ proposer ─▶ openraft ─▶ log/  (raft.db: many commands, one fsync)
//!            (batches)      │ └────▶ net/ ─▶ Transport ─▶ handle_rpc on other servers
//!                           ▼ committed
//!                    state_machine ─▶ state::apply ─▶ Watch (snapshot, waiters, events)
//!                           └─▶ state_writer (state.db, write-behind)
//! ```
//!
//! - `format`: on-disk and wire types. openraft's own types change between its versions, so they
//!   are never stored or sent.
//! - `log/`: the log in memory and in `raft.db`, with one writer thread, group commit and
//!   background checkpoints.
//! - `state_machine`: applies committed entries. `state_writer` then writes changed rows to
//!   `state.db`.
//! - `apply`: the effects of an entry. For a single writer they are computed during the fsync.
//! - `net/`: outbound and inbound Raft RPCs.
//! - `proposer`: combines waiting commands into one log entry.
//! - `leadership`: reports a leader only once it has applied its own log.
//! - `timers`: heartbeats and elections. `latency` adapts their timeouts to the round trip.
//! - `resize`: plans the change between one and three voters.
//! - `recovery`: forced recovery after quorum loss. `fencing` stops a removed server that returns.
//! - `handle`: open, propose, membership and shutdown. `disk_space` checks for free space.
//! - `storage_check`: finds a damaged or lost database. `inspect` reads both for debugging.
//!
//! The state's index counts commands, not log entries: an entry may carry many commands, and an
//! election adds an entry with none. The index keeps increasing when a snapshot is restored into
//! another cluster.

mod apply;
mod batch;
mod config;
mod disk_space;
mod error;
mod fencing;
mod format;
mod handle;
pub mod inspect;
mod latency;
mod leadership;
mod log;
mod members;
mod net;
mod proposer;
mod recovery;
pub mod resize;
mod state_machine;
mod state_writer;
mod stats;
mod storage_check;
mod timers;
mod types;

#[cfg(test)]
mod tests;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use config::{Bootstrap, RaftConfig, Retention, Storage, Timing};
pub use error::{OpenError, ProposeError, RpcError};
pub use handle::RaftHandle;
pub use handle::open::open;
pub use leadership::{Leadership, Peer};
pub use log::LogError;
pub use members::{MemberChange, MemberStatus, MembershipError, Progress, Role};
pub use net::{NullTransport, RpcKind, Transport, TransportError};
pub use recovery::{
    RecoveryError, cancel_recovery, has_cluster, named, peers_to_remove, prepare_recovery,
};
pub use stats::RaftStats;
pub use storage_check::{StorageFault, check_storage};
pub use types::Member;

/// Locks a mutex, even if a panic has poisoned it.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Poisoning is harmless: each update completes before anything can panic.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

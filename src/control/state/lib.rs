//! The replicated state machine: commands change rows and produce events.
//!
//! - [`command`]: every operation that can enter the Raft log. Commands carry their own IDs and
//!   timestamps, so the same log gives the same state on every server.
//! - [`State`]: the tables, as persistent maps. A clone is a cheap snapshot that never blocks the
//!   writer. Queries are in `read.rs`, `variables.rs` and `acl.rs`.
//! - [`apply()`]: `(State, Command, Index) → Applied`, with one file per object type under
//!   `apply/`.
//!   An invalid command is rejected identically on every replica.
//! - `restore.rs`: replaces the state with a snapshot.
//! - `row.rs`: row encoding. `disk.rs` writes changed rows to `state.db`, and `watch.rs` wakes
//!   blocking queries and feeds the event stream. Only those two files have side effects.
//!
//! An allocation holds a shared pointer to its job. The log and the database omit the job, which is
//! linked again by create index and version. A job version is therefore retained while any
//! allocation references it, even after the job is purged.
//!
//! ```text
//! Command ──apply──▶ State' (snapshot) ──▶ readers, schedulers
//!                    ├─ changes ──▶ disk (changed rows), watch (blocking queries)
//!                    └─ events ───▶ event stream
//! ```
//!
//! Only `raft` calls `apply`; `server`, `http` and the schedulers read snapshots. This crate
//! depends only on `model`, and on `sys` for deadline clocks.
//!
//! Pure: no I/O, clock or randomness.

#![warn(clippy::wildcard_enum_match_arm)]

mod acl;
mod apply;
pub mod command;
mod csi;
pub mod disk;
mod event;
pub mod host_volumes;
mod index;
mod job_class;
mod key;
mod login;
mod read;
pub mod records;
pub mod region_name;
pub mod restore;
mod row;
mod tables;
mod variables;
pub mod vault;
pub mod version_limit;
pub mod volume_claims;
pub mod watch;

pub use apply::{Applied, apply};
pub use command::{AclChange, ApplyError, Command, FirstPlan, Operation, Reply, RowTable};
pub use event::{Change, Object, StateEvent};
pub use job_class::JobClass;
pub use key::{RowKey, Table, VersionKey};
pub use restore::RestoreStep;
pub use row::{Row, RowError};
pub use tables::State;
pub use watch::{EventBatch, Topic, Watch};

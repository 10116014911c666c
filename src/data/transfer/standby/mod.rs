//! Keeps a copy of changing trees current, in transactions.
//!
//! ```text
//! source:  Follow ◀──listing── List :standby      once, to learn the content of the copy
//!          Scan…  ──records──▶ stage              while the tasks run
//!          Cut    ──records──▶ stage              through a local spool, while they are frozen
//!                              Prepare, the caller's commit, Apply
//! ```
//!
//! Each tree has a directory on the standby, with the copy in [`DATA`]. Only `Apply` changes the copy.
//! The caller durably records the commit before `Apply`, and after a crash repeats `Apply` before it
//! uses the copy in any way.

mod listing;
mod log;
mod stage;
#[cfg(test)]
mod tests;
mod worker;

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

pub use self::worker::main;

/// The first argument of the child process.
pub const VERB: &str = "__standby";
/// Name of the copy in the directory of a tree. The caller creates it as an empty file or directory.
pub const DATA: &str = "data";

/// A command to the worker. Its responses end with [`Reply::Done`]. Paths have no symlinks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Command {
    /// Makes the worker the sender of these trees, and measures them. It then accepts a listing.
    Follow(Vec<PathBuf>),
    /// Runs a pass, and responds with its records.
    Scan,
    /// Runs a pass into a temporary file in this directory. Responds with [`Reply::Spooled`], and only
    /// then with the records.
    Cut(PathBuf),
    /// Begins a transaction in the directories of trees. The worker then accepts records.
    Stage(Vec<PathBuf>),
    /// Responds with the listing of the copies.
    List,
    /// Makes the transaction durable, and ends it.
    Prepare,
    /// Applies the prepared transaction in these directories, durably. It can be repeated.
    Apply(Vec<PathBuf>),
}

/// A response of the worker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Reply {
    /// The trees may change again.
    Spooled,
    /// The command has ended.
    Done(Summary),
    /// The cause of a failure, after which the worker accepts nothing.
    Failed(String),
}

/// The result of a command.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Summary {
    /// After `Follow`, the disk space of each tree.
    pub sizes: Vec<u64>,
    /// After a pass, the approximate disk space of all trees.
    pub bytes: u64,
    /// Whether nothing has changed since the previous pass. The records so far then describe the trees
    /// as they were at the start of this pass.
    pub is_idle: bool,
    /// Whether the next pass is idle, unless the trees change.
    pub is_settled: bool,
    /// After `Cut`, the reason why the records do not describe one instant.
    pub conflict: Option<String>,
    /// After `Apply`, the reason why a redo log is unusable. The copies may then mix two instants.
    pub damage: Option<String>,
}

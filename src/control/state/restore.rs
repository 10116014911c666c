//! Log commands that replace the state with an operator's snapshot.
//!
//! Log entries are limited in size, so the snapshot is sent in chunks and then applied atomically:
//!
//! ```text
//! Begin ──▶ Rows ──▶ Rows … ──▶ End: the snapshot replaces the state
//!              └──── Forget, or another Begin: the chunks are discarded
//! ```
//!
//! Until then the chunks are rows of the state, so a server that joins or restarts midway has them
//! too.

use serde::{Deserialize, Serialize};
use stead_model::{Index, StoredRow};

/// One step of a restore.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum RestoreStep {
    /// Starts a restore, discarding the chunks of any unfinished one.
    Begin {
        /// Unique ID of this restore.
        id: String,
        /// The snapshot's index. The state's index is raised to it, so later changes are newer than
        /// any index that a client has seen.
        index: Index,
    },
    /// A chunk of the snapshot's rows.
    Rows(RestoreChunk),
    /// Replaces the state with the received chunks.
    End {
        /// ID of the restore.
        id: String,
        /// Number of chunks, including the empty chunk 0.
        parts: usize,
    },
    /// Aborts the restore.
    Forget,
}

/// A chunk of a snapshot's rows.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RestoreChunk {
    /// ID of the restore.
    pub id: String,
    /// Sequence number, starting at 1. Chunk 0 is an empty marker written by `Begin`.
    pub number: u32,
    /// The rows.
    pub rows: Vec<StoredRow>,
}

//! Blocking queries that a node sends to the built-in store for a task.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Query, Response};
use crate::Index;

/// A request that the servers authorize with the task's grants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoreRequest {
    /// Blocks until the index of the result exceeds `after`, or access is revoked.
    Read {
        /// The query.
        query: Query,
        /// Index of the last result, or 0.
        after: Index,
    },
    /// Blocks until the names of the task's policies differ from `known`.
    Policies {
        /// The last result.
        known: Option<BTreeSet<String>>,
    },
}

/// Result of the [`StoreRequest`] variant of the same name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoreReply {
    /// The result with its index.
    Read(Index, Response),
    /// Names of the policies that the task's block names and its job is granted.
    Policies(BTreeSet<String>),
}

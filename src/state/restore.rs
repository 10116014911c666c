//! A snapshot that takes the place of the state.
//!
//! No entry of the log may be long, so it comes in parts, and then takes effect at once:
//!
//! ```text
//! Begin ──▶ Rows ──▶ Rows … ──▶ End: the state is what the snapshot says
//!              └──── Forget, or another Begin: as if nothing had come
//! ```
//!
//! The parts are rows of the state until then, so that a server that is told of it half way, or starts again, has them too.

use serde::{Deserialize, Serialize};
use stead_model::{Index, StoredRow};

/// A step of it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Restoration {
    /// A snapshot comes. What came of another is forgotten.
    Begin {
        /// Tells it from others.
        id: String,
        /// The state's index in it: what follows is newer than all that anybody remembers.
        index: Index,
    },
    /// Some of its rows.
    Rows(Part),
    /// It is all there, and takes effect.
    End {
        /// Which.
        id: String,
        /// How many parts there are, the first without rows.
        parts: usize,
    },
    /// It will not come to its end.
    Forget,
}

/// Some rows of a snapshot.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Part {
    /// Of which restoration.
    pub id: String,
    /// From 1 on; 0 says that it has begun.
    pub number: u32,
    /// The rows.
    pub rows: Vec<StoredRow>,
}

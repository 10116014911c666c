//! The name of the region. Writing this record sets the region of every stored job version.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

use crate::records::Record;

/// The name that the leader last found jobs to lack.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RegionName {
    /// The leader's `region`.
    pub name: String,
}

impl RegionName {
    /// Key of the only record.
    pub const KEY: &str = "own";
}

impl Record for RegionName {
    const PREFIX: &'static str = "region-name/";
}

//! The response of `/v1/operations`. The agent also encodes this type.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

/// A restore, an image update or a move that has not finished.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct DataOperation {
    #[serde(rename = "ID")]
    pub id: String,
    pub kind: String,
    /// Description of the current phase.
    pub phase: String,
    /// The locked jobs, as `namespace/id`.
    pub jobs: Vec<String>,
    /// The locked volumes.
    pub volumes: Vec<String>,
    /// Time at which the phase fails, in Unix seconds.
    pub deadline: i64,
    /// The last failure, while the phase is retried.
    pub error: String,
    /// Whether the phase keeps failing.
    pub stuck: bool,
}

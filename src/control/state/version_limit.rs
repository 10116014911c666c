//! The number of versions that are retained per job.
//!
//! It is a replicated record, because servers with different `job_tracked_versions` must still
//! delete the same versions. The leader writes its own setting. Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

use crate::State;
use crate::records::Record;

/// The cluster's `job_tracked_versions`.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct VersionLimit {
    /// Number of versions.
    pub versions: usize,
}

impl VersionLimit {
    /// Key of the only record.
    pub const KEY: &str = "limit";
    /// Number of versions without a record.
    pub const DEFAULT: usize = 6;
}

impl Record for VersionLimit {
    const PREFIX: &'static str = "job-versions/";
}

impl State {
    /// Returns the minimum number of versions that are retained per job.
    pub fn tracked_versions(&self) -> usize {
        let stored = self.record::<VersionLimit>(VersionLimit::KEY);
        stored.map_or(VersionLimit::DEFAULT, |stored| stored.value.versions.max(1))
    }
}

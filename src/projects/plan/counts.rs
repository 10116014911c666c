//! The files that a restore adds, changes and removes.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};
use stead_view::RestorePlan;

/// The effect on one volume. Every entry but a directory counts as a file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Counts {
    pub added: u64,
    pub changed: u64,
    pub removed: u64,
    /// The removed files that the newest backup lacks too.
    pub unsaved: u64,
    /// The path of one of those.
    pub example: String,
    /// The missing files and directories that belong to an existing database, and are not restored.
    pub skipped: Vec<String>,
    /// The size of the data in the backup, or of its missing part.
    pub bytes: u64,
}

impl Counts {
    pub fn describe(&self) -> String {
        format!("{} added, {} changed, {} removed", self.added, self.changed, self.removed)
    }
}

/// The response of `PUT /v1/backup/restore`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct CountedPlan {
    #[serde(flatten)]
    pub plan: RestorePlan,
    /// For each of the plan's volumes, unless it is damaged, or an agent runs 0.4.0 or earlier.
    #[serde(default)]
    pub files: Vec<Option<Counts>>,
}

impl CountedPlan {
    /// Describes the files of the volume at `index`.
    pub fn files_of(&self, index: usize) -> String {
        self.files
            .get(index)
            .and_then(Option::as_ref)
            .map_or_else(|| "-".to_owned(), Counts::describe)
    }
}

//! The spare of a backup: a second copy of the few bytes on which all its files depend.
//!
//! It is a snapshot of its own, so it shares no file of the repository with the originals.

use serde::{Deserialize, Serialize};

use crate::repository::Roots;

pub(crate) const KIND: &str = "spare";
pub(crate) const TAG: &str = "kind:spare";
pub(crate) const PATH: &str = "/stead/spare/spare.json";
pub(crate) const MAX_BYTES: u64 = 64 << 20;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Spare {
    /// The text of the manifest.
    pub manifest: String,
    /// The snapshot file and the top entry of each item.
    pub roots: Roots,
}

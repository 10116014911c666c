//! The entries of a node's trash, and the call that deletes a volume into it.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

use super::host_volume::{Deletion, HostVolume};

/// Days for which the trash keeps an entry.
pub const RETENTION_DAYS: i64 = 7;
/// Entries that a notice names.
const MAX_NAMED_ENTRIES: usize = 4;

/// Data that was replaced or deleted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TrashEntry {
    /// Eight hexadecimal digits.
    #[serde(rename = "ID")]
    pub id: String,
    /// ID of the operation that created the entry.
    pub operation: String,
    /// The operation as text, such as `restore 1a2b3c4d`.
    pub cause: String,
    /// Name of the volume, or the host path of a bind mount.
    pub name: String,
    /// Namespace of a dynamic, named or image volume.
    pub namespace: String,
    /// The volume's key in `Node::host_volumes`, if it has one.
    pub volume_key: String,
    /// Path of the data within that volume. Empty for the whole volume.
    pub offset: String,
    /// Path that the data had on the node.
    pub host_path: String,
    /// ID of the node.
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// Name of the node.
    pub node_name: String,
    /// Path of the data in the trash.
    pub location: String,
    /// Whether the data is one file instead of a directory.
    pub is_file: bool,
    /// Whether the data is the snapshot of an image update.
    pub is_snapshot: bool,
    /// Relative paths of the volume that the entry lacks. Putting it back leaves them as they are.
    pub excluded: Vec<String>,
    /// Disk space of the data.
    pub size_bytes: u64,
    /// Time of the creation, in Unix seconds.
    pub created: i64,
    /// Time of the deletion, in Unix seconds.
    pub expires: i64,
}

/// The response of `GET /v1/trash` and `DELETE /v1/trash`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TrashList {
    /// The listed or deleted entries, oldest first.
    pub entries: Vec<TrashEntry>,
    /// The error of each node that failed.
    pub errors: Vec<String>,
}

/// Returns the sentence about new entries for outputs and alerts. It is empty without entries.
pub fn trash_notice(entries: &[TrashEntry]) -> String {
    let id = match entries {
        [] => return String::new(),
        [only] => only.id.as_str(),
        _ => "ID",
    };
    format!(
        "The previous data of {} is in the trash for {RETENTION_DAYS} days; `stead trash restore \
         {id}` puts it back",
        names(entries)
    )
}

/// Returns the names and IDs of the first entries, and the number of the others.
pub fn names(entries: &[TrashEntry]) -> String {
    let named = entries.iter().take(MAX_NAMED_ENTRIES).map(|it| format!("{} ({})", it.name, it.id));
    let named = named.collect::<Vec<_>>().join(", ");
    match entries.len().saturating_sub(MAX_NAMED_ENTRIES) {
        0 => named,
        others => format!("{named} and {others} more"),
    }
}

/// A call from the leader to a node, beside those of [`super::volume_call::NodeCall`]. A node without
/// a trash rejects it as invalid.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum NodeCall {
    /// Like [`super::host_volume::NodeCall::Delete`]. Returns [`Trashed`].
    TrashVolume {
        /// The volume.
        volume: Box<HostVolume>,
        /// Whether the volume is deleted even if it holds data.
        confirmed: bool,
        /// Whether the data is deleted at once.
        no_trash: bool,
    },
}

/// The response to [`NodeCall::TrashVolume`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trashed {
    /// Whether the volume was deleted.
    pub deletion: Deletion,
    /// The entries with its data.
    pub entries: Vec<TrashEntry>,
}

/// Start of the error with status 409 that `DELETE /v1/volume/host/<id>?if_unused=true` returns for
/// a volume that the definition of a job mounts.
pub const MOUNTED_BY: &str = crate::reason::Symptom::VolumeMounted.text();

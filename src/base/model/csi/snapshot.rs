//! Snapshots and volumes as the storage provider lists them. Neither is stored.
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

use super::{Properties, Secrets};
use crate::go_json;

/// A snapshot of a volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Snapshot {
    /// The provider's ID of the snapshot.
    #[serde(rename = "ID")]
    pub id: String,
    /// The provider's ID of the volume.
    #[serde(rename = "ExternalSourceVolumeID")]
    pub external_source_volume_id: String,
    /// Size in bytes, or 0 if unknown.
    pub size_bytes: i64,
    /// Creation time in Unix seconds.
    pub create_time: i64,
    /// Whether a volume can be restored from the snapshot.
    pub is_ready: bool,
    /// The cluster's ID of the volume.
    #[serde(rename = "SourceVolumeID")]
    pub source_volume_id: String,
    /// ID of the plugin.
    #[serde(rename = "PluginID")]
    pub plugin_id: String,
    /// Requested name.
    pub name: String,
    /// Credentials in addition to the volume's. Set only in a request.
    #[serde(deserialize_with = "go_json::deserialize")]
    pub secrets: Secrets,
    /// Parameters for the plugin. Set only in a request.
    #[serde(with = "go_json")]
    pub parameters: Properties,
}

/// One page of snapshots, or the snapshots that a request created.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SnapshotList {
    /// The snapshots.
    #[serde(deserialize_with = "go_json::deserialize")]
    pub snapshots: Vec<Snapshot>,
    /// The plugin's token for the next page. Empty on the last page.
    pub next_token: String,
}

/// A volume at the provider, which may not be registered. All IDs are the provider's.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ExternalVolume {
    /// ID of the volume.
    #[serde(rename = "ExternalID")]
    pub external_id: String,
    /// Size in bytes, or 0 if unknown.
    pub capacity_bytes: i64,
    /// The volume's context.
    #[serde(with = "go_json")]
    pub volume_context: Properties,
    /// The volume that this one is a clone of.
    #[serde(rename = "CloneID")]
    pub clone_id: String,
    /// The snapshot that this volume is restored from.
    #[serde(rename = "SnapshotID")]
    pub snapshot_id: String,
    /// The nodes to which the volume is attached.
    #[serde(rename = "PublishedExternalNodeIDs", with = "go_json")]
    pub published_external_node_ids: Vec<String>,
    /// Whether the provider reports a fault.
    pub is_abnormal: bool,
    /// The provider's description of the volume's condition.
    pub status: String,
}

/// One page of the provider's volumes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ExternalVolumeList {
    /// The volumes.
    #[serde(deserialize_with = "go_json::deserialize")]
    pub volumes: Vec<ExternalVolume>,
    /// The plugin's token for the next page. Empty on the last page.
    pub next_token: String,
}

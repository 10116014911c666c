//! Nodes, their images and node pools.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Map, Value};
use stead_model::Nanos;
use stead_model::node::{
    DrainMetadata, DrainStrategy, DriverInfo, HostVolumeInfo, NodeEvent, NodeReservedResources,
    NodeResources,
};

/// A full node.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Node {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    pub node_pool: String,
    pub node_class: String,
    pub datacenter: String,
    pub status: String,
    pub scheduling_eligibility: String,
    pub drain_strategy: Option<DrainStrategy>,
    pub attributes: BTreeMap<String, String>,
    pub meta: BTreeMap<String, String>,
    pub drivers: BTreeMap<String, DriverInfo>,
    pub events: Vec<NodeEvent>,
    pub node_resources: NodeResources,
    pub reserved_resources: NodeReservedResources,
    pub host_volumes: Map<String, Value>,
    pub host_networks: Map<String, Value>,
    #[serde(rename = "CSIControllerPlugins")]
    pub csi_controller_plugins: Map<String, Value>,
    #[serde(rename = "CSINodePlugins")]
    pub csi_node_plugins: Map<String, Value>,
    /// Unix seconds.
    pub status_updated_at: i64,
    pub last_drain: Option<DrainMetadata>,
}

/// A node in a list.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeStub {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    pub node_pool: String,
    pub node_class: String,
    pub datacenter: String,
    pub address: String,
    pub version: String,
    pub status: String,
    pub drain: bool,
    pub scheduling_eligibility: String,
    /// Only has `os.name`, and only if requested.
    pub attributes: BTreeMap<String, String>,
    /// Only if requested, as is the next field.
    pub node_resources: NodeResources,
    pub reserved_resources: NodeReservedResources,
    pub host_volumes: BTreeMap<String, HostVolumeInfo>,
}

/// A node's metadata, merged and by origin.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeMeta {
    pub meta: BTreeMap<String, String>,
    pub dynamic: BTreeMap<String, String>,
    #[serde(rename = "Static")]
    pub configured: BTreeMap<String, String>,
}

/// Resource usage of a node's host.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct HostStats {
    /// Seconds.
    pub uptime: i64,
    /// MHz.
    #[serde(rename = "CPUTicksConsumed")]
    pub cpu_ticks_consumed: f64,
    pub memory: HostMemory,
    pub disk_stats: Vec<HostDisk>,
    pub device_stats: Value,
    /// The filesystem of the allocation directories.
    pub alloc_dir_stats: HostDisk,
}

/// Host memory in bytes.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct HostMemory {
    pub used: u64,
    pub total: u64,
}

/// Space on one filesystem in bytes.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct HostDisk {
    pub used: u64,
    pub size: u64,
    /// Excludes the space that is reserved for root.
    pub available: u64,
}

/// A node pool.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodePool {
    pub name: String,
    pub description: String,
    pub meta: BTreeMap<String, String>,
    #[serde(rename = "NodeIdentityTTL")]
    pub node_identity_ttl: Nanos,
}

/// An image in a node's store.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Image {
    #[serde(rename = "ID")]
    pub id: String,
    pub references: Vec<String>,
    pub size: u64,
    pub layers: u64,
    pub in_use: bool,
    pub users: Vec<ImageUser>,
    /// Time of the pull or load, in RFC 3339 format.
    pub stored_at: String,
}

/// A task that uses an image.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ImageUser {
    #[serde(rename = "AllocID")]
    pub alloc_id: String,
}

/// One line of a pull's or load's progress stream. Exactly one field is set.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ImageEvent {
    /// Number of layers in the image.
    pub layers: Option<u64>,
    pub layer: Option<LayerProgress>,
    /// The stored images. This is the last event.
    pub images: Option<Vec<Image>>,
    pub error: Option<String>,
}

/// Download progress of one layer.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct LayerProgress {
    #[serde(rename = "ID")]
    pub id: String,
    /// `present`, `pulling` or `done`.
    pub stage: String,
    pub bytes: u64,
    pub total: Option<u64>,
}

/// The response to removing or garbage-collecting images.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RemovedImages {
    pub images: Vec<String>,
    pub layers: u64,
    pub bytes: u64,
}

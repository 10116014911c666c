//! Dynamic host volumes: Nomad's JSON types, and the calls between the leader and a node.
//!
//! The servers store one [`HostVolume`] for each volume, and its node owns the data. There are two
//! kinds, which differ in how a job mounts them:
//!
//! | Kind | Plugin | Created by | Mounted with | Key in `Node::host_volumes` |
//! |---|---|---|---|---|
//! | Ordinary | Any other, or none | `volume create`, `volume register` | A `volume` block | `name` |
//! | Docker named volume | [`NAMED_PLUGIN`] | Its first use, or `volume create` | The driver's options, or a `volume` block | `namespace/name` |
//!
//! The driver's options never reach an ordinary or static volume, because the `host_volume` ACL
//! rules apply only to `volume` blocks.
//!
//! ```text
//!            the node lists it               the node stops listing it, is down or is purged
//! pending ─────────────────────▶ ready ◀──────────────────────────────────────────▶ unavailable
//! ```
//!
//! # What a node reports
//!
//! - Each usable volume is in `Node::host_volumes` under [`HostVolume::node_key`], with its name,
//!   path and ID. The servers derive the state from that alone, so the node registers again after
//!   every change.
//! - Each plugin has the attribute [`plugin_attribute`]. `mkdir` also stands for [`NAMED_PLUGIN`].
//! - A volume whose data other nodes see too has `VolumeLocality::Shared` under its key. Every
//!   other volume ties the jobs that write it to the node.
//!
//! # Calls
//!
//! The leader calls the node first and writes the record afterwards, so every [`NodeCall`] must be
//! idempotent. The node serializes calls for one key, and refuses a key that a static volume or
//! another ID has. If either side loses its state, [`ServerCall::Sync`] repairs it. No data is ever
//! deleted except by [`NodeCall::Delete`].
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::constraint::Constraint;
use super::id::{AllocId, NodeId};
use super::node::HostVolumeInfo;
use super::time::Timestamp;
use super::volume::VolumeRequest;
use super::{Index, go_json};

/// The built-in plugin that creates a directory.
pub const MKDIR_PLUGIN: &str = "mkdir";
/// The built-in plugin of Docker named volumes, called after Docker's volume driver. It creates a
/// directory as [`MKDIR_PLUGIN`] does.
pub const NAMED_PLUGIN: &str = "local";

/// Attachment mode of a volume that is mounted as a directory.
pub const FILE_SYSTEM: &str = "file-system";
/// Attachment mode of a volume that is a block device.
pub const BLOCK_DEVICE: &str = "block-device";
/// Access mode for any number of readers.
pub const READER_ONLY: &str = "single-node-reader-only";
/// Access mode for any number of writers, and the default of a writable request.
pub const WRITER: &str = "single-node-writer";
/// Access mode for one writer at a time.
pub const SINGLE_WRITER: &str = "single-node-single-writer";
/// Access mode for any number of readers and writers.
pub const MULTI_WRITER: &str = "single-node-multi-writer";
/// All access modes.
pub const ACCESS_MODES: [&str; 4] = [READER_ONLY, WRITER, SINGLE_WRITER, MULTI_WRITER];

/// Maximum length of a volume's name or plugin ID, in bytes.
pub const MAX_NAME_BYTES: usize = 255;
/// Maximum number of volumes on one node.
pub const MAX_VOLUMES_PER_NODE: usize = 1024;

/// Start of the error with status 409 that `DELETE /v1/volume/host/<id>?if_empty=true` returns for
/// a volume with data. Without the parameter the volume is deleted, as in Nomad.
pub const HOLDS_DATA: &str = crate::reason::Symptom::VolumeHoldsData.text();

/// A dynamic host volume. The API adds `Allocations` when it returns one that is in use.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct HostVolume {
    /// Only jobs of this namespace can mount the volume.
    pub namespace: String,
    /// UUID, which the leader generates.
    #[serde(rename = "ID")]
    pub id: String,
    /// The name that jobs use. Volumes on different nodes may share it.
    pub name: String,
    /// The plugin that creates and deletes the volume. Empty if the volume was only registered.
    #[serde(rename = "PluginID")]
    pub plugin_id: String,
    /// The pool of the node.
    pub node_pool: String,
    /// The node with the data.
    #[serde(rename = "NodeID")]
    pub node_id: NodeId,
    /// Conditions for selecting the node.
    #[serde(deserialize_with = "go_json::deserialize", skip_serializing_if = "Vec::is_empty")]
    pub constraints: Vec<Constraint>,
    /// Smallest acceptable capacity, or 0.
    pub requested_capacity_min_bytes: i64,
    /// Largest acceptable capacity, or 0.
    pub requested_capacity_max_bytes: i64,
    /// The capacity that the plugin reported, or 0 without a limit.
    pub capacity_bytes: i64,
    /// The modes that a `volume` block may request.
    #[serde(with = "go_json")]
    pub requested_capabilities: Vec<Capability>,
    /// Parameters for the plugin.
    #[serde(deserialize_with = "go_json::deserialize", skip_serializing_if = "BTreeMap::is_empty")]
    pub parameters: BTreeMap<String, String>,
    /// Path on the node.
    pub host_path: String,
    /// Whether jobs can use the volume.
    pub state: VolumeState,
    /// Raft index of the creation.
    pub create_index: Index,
    /// Time of the creation.
    pub create_time: Timestamp,
    /// Raft index of the last change.
    pub modify_index: Index,
    /// Time of the last request that changed the volume.
    pub modify_time: Timestamp,
}

impl HostVolume {
    /// Whether this is a Docker named volume.
    pub fn is_named(&self) -> bool {
        self.plugin_id == NAMED_PLUGIN
    }

    /// Returns the volume's key in `Node::host_volumes`.
    pub fn node_key(&self) -> String {
        if self.is_named() { named_key(&self.namespace, &self.name) } else { self.name.clone() }
    }

    /// Returns the volume's entry in `Node::host_volumes`.
    pub fn node_info(&self) -> HostVolumeInfo {
        HostVolumeInfo {
            name: self.name.clone(),
            path: self.host_path.clone(),
            read_only: false,
            id: self.id.clone(),
        }
    }

    /// Returns the form that lists use.
    pub fn stub(&self) -> HostVolumeStub {
        HostVolumeStub {
            namespace: self.namespace.clone(),
            id: self.id.clone(),
            name: self.name.clone(),
            plugin_id: self.plugin_id.clone(),
            node_pool: self.node_pool.clone(),
            node_id: self.node_id.clone(),
            capacity_bytes: self.capacity_bytes,
            state: self.state,
            create_index: self.create_index,
            create_time: self.create_time,
            modify_index: self.modify_index,
            modify_time: self.modify_time,
        }
    }
}

stead_sys::text_enum! {
    /// Whether jobs can use a volume.
    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "lowercase")]
    pub enum VolumeState {
        /// The node has not listed the volume yet.
        #[default]
        #[serde(alias = "")]
        Pending = "pending",
        /// The node lists the volume.
        Ready = "ready",
        /// The node no longer lists the volume, is down or was purged.
        Unavailable = "unavailable",
    }
    /// Returns the state as the API spells it.
    pub fn as_str;
}

/// A pair of modes that a volume supports.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Capability {
    /// [`FILE_SYSTEM`] or [`BLOCK_DEVICE`].
    pub attachment_mode: String,
    /// One of [`ACCESS_MODES`].
    pub access_mode: String,
}

impl Capability {
    /// Returns the capability to mount a file system with `access_mode`.
    pub fn file_system(access_mode: &str) -> Self {
        Self { attachment_mode: FILE_SYSTEM.to_owned(), access_mode: access_mode.to_owned() }
    }
}

/// An item of `GET /v1/volumes?type=host`. The fields are those of [`HostVolume`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct HostVolumeStub {
    /// Namespace.
    pub namespace: String,
    /// UUID.
    #[serde(rename = "ID")]
    pub id: String,
    /// The name that jobs use.
    pub name: String,
    /// The plugin, if any.
    #[serde(rename = "PluginID")]
    pub plugin_id: String,
    /// The pool of the node.
    pub node_pool: String,
    /// The node with the data.
    #[serde(rename = "NodeID")]
    pub node_id: NodeId,
    /// Capacity, or 0 without a limit.
    pub capacity_bytes: i64,
    /// Whether jobs can use the volume.
    pub state: VolumeState,
    /// Raft index of the creation.
    pub create_index: Index,
    /// Time of the creation.
    pub create_time: Timestamp,
    /// Raft index of the last change.
    pub modify_index: Index,
    /// Time of the last request that changed the volume.
    pub modify_time: Timestamp,
}

/// Binds a task group to a volume that it requested with `sticky = true`. An item of
/// `GET /v1/volumes/claims`, which takes `job_id`, `task_group`, `volume_name` and `prefix`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TaskGroupClaim {
    /// UUID, for `DELETE /v1/volumes/claim/<id>`.
    #[serde(rename = "ID")]
    pub id: String,
    /// Namespace of the job and the volume.
    pub namespace: String,
    /// The job.
    #[serde(rename = "JobID")]
    pub job_id: String,
    /// The group.
    pub task_group_name: String,
    /// The newest allocation that was placed on the volume.
    #[serde(rename = "AllocID")]
    pub alloc_id: AllocId,
    /// The volume's UUID.
    #[serde(rename = "VolumeID")]
    pub volume_id: String,
    /// The volume's name.
    pub volume_name: String,
    /// Raft index of the creation.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
}

/// Disk usage of a volume, measured on request. The body of `GET /v1/volume/host/<id>/usage`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VolumeUsage {
    /// Disk space that the volume's files occupy.
    pub used_bytes: u64,
    /// Number of files and directories, without the volume's root.
    pub files: u64,
    /// The size limit that the node enforces, or 0.
    pub limit_bytes: u64,
    /// Space that can still be written, within the limit and the file system.
    pub available_bytes: u64,
    /// Whether the measurement stopped early, so that `used_bytes` and `files` are lower bounds.
    pub partial: bool,
}

/// A call from the leader to a volume's node. The leader waits 2 minutes for the response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeCall {
    /// Creates the volume with its plugin. For a known ID, applies the new capacity and parameters
    /// and keeps the data. Returns [`Provisioned`].
    Create(Box<HostVolume>),
    /// Offers the existing `host_path` as a volume. Returns [`Provisioned`].
    Register(Box<HostVolume>),
    /// Deletes the volume with its plugin. Without a plugin, the node only stops offering the path.
    /// Fails while a task on the node has it mounted, and succeeds for an unknown ID. Returns
    /// [`Deletion`].
    Delete {
        /// The volume.
        volume: Box<HostVolume>,
        /// Whether the volume is deleted even if that destroys data.
        confirmed: bool,
    },
    /// Measures the volume. Returns [`VolumeUsage`].
    Usage {
        /// The volume's UUID.
        id: String,
    },
}

/// The response to [`NodeCall::Create`] and [`NodeCall::Register`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Provisioned {
    /// Path on the node.
    pub host_path: String,
    /// Capacity, or 0 without a limit.
    pub capacity_bytes: i64,
    /// Why the requested size limit is not enforced, with a hint. Empty if it is.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub warning: String,
}

/// The response to [`NodeCall::Delete`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Deletion {
    /// The node no longer has the volume.
    Deleted,
    /// Nothing was deleted, because the volume holds data and the call was not confirmed.
    HoldsData(VolumeUsage),
}

/// A call from a node to the leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServerCall {
    /// Requests the record of a Docker named volume that a task mounts and the node lacks. The node
    /// sends this before it creates the volume, and retries while no leader is reachable.
    ///
    /// The leader creates the record in the allocation's namespace, unless the node has one for the
    /// name. Returns [`FirstUse`].
    FirstUse {
        /// The allocation, which must be on the calling node.
        alloc_id: AllocId,
        /// The volume's name, after interpolation.
        name: String,
        /// Whether the data is only on this node. See `named_volume::Backing`.
        is_local: bool,
    },
    /// Reports all dynamic volumes of the node: after it starts, and when the cluster may have lost
    /// state. The leader records those that it lacks, and updates the paths and capacities of the
    /// others.
    ///
    /// Returns `Vec<HostVolume>`: all records for the node. The node adopts one that it does not
    /// know only if the data still exists, so that no job starts on an empty copy.
    Sync {
        /// The volumes, as the leader sent them, with their current path and capacity.
        volumes: Vec<HostVolume>,
    },
}

/// The response to [`ServerCall::FirstUse`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FirstUse {
    /// The node creates the volume with this record's ID, or adopts its directory if that exists.
    /// The record gets its path when the node lists it. A state other than `pending` means that the
    /// node had the volume before; if the directory is gone, the task must fail.
    Granted(Box<HostVolume>),
    /// The task must fail with this reason, for example because another node has the data.
    Refused(String),
}

/// Returns the key of a Docker named volume in `Node::host_volumes`.
pub fn named_key(namespace: &str, name: &str) -> String {
    format!("{namespace}/{name}")
}

/// Returns the name of the node attribute that holds the version of a plugin.
pub fn plugin_attribute(plugin_id: &str) -> String {
    let plugin_id = if plugin_id == NAMED_PLUGIN { MKDIR_PLUGIN } else { plugin_id };
    format!("plugins.host_volume.{plugin_id}.version")
}

/// Returns the name of the volume that `request` selects for the allocation with this index.
pub fn source_name(request: &VolumeRequest, index: u64) -> String {
    if request.per_alloc { format!("{}[{index}]", request.source) } else { request.source.clone() }
}

/// Whether a `volume` block requests a host volume.
pub fn is_host(request: &VolumeRequest) -> bool {
    matches!(request.kind.as_str(), "host" | "")
}

/// Returns the key and the entry of the volume that a `volume` block in `namespace` reaches by
/// `name`: a static or ordinary volume, or else the namespace's Docker named volume.
pub fn resolve<'a>(
    offered: &'a BTreeMap<String, HostVolumeInfo>,
    namespace: &str,
    name: &str,
) -> Option<(&'a str, &'a HostVolumeInfo)> {
    // A source of the form `namespace/name` must not reach the volume of another namespace.
    let direct =
        offered.get_key_value(name).filter(|(_, info)| info.id.is_empty() || info.name == name);
    let (key, info) = direct.or_else(|| offered.get_key_value(&named_key(namespace, name)))?;
    Some((key.as_str(), info))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn reads_the_zero_values_that_go_clients_send() {
        let sent = json!({"Name": "a", "State": "", "Constraints": null, "Parameters": null,
                          "RequestedCapabilities": null, "Allocations": null});
        let volume: HostVolume = serde_json::from_value(sent).unwrap();
        assert_eq!(volume, HostVolume { name: "a".into(), ..HostVolume::default() });
    }

    #[test]
    fn a_named_volume_is_reached_only_from_its_namespace() {
        let volume = HostVolume {
            namespace: "prod".into(),
            id: "1".into(),
            name: "db".into(),
            plugin_id: NAMED_PLUGIN.into(),
            ..HostVolume::default()
        };
        let mut offered = BTreeMap::from([(volume.node_key(), volume.node_info())]);
        assert_eq!(resolve(&offered, "prod", "db").unwrap().0, "prod/db");
        assert_eq!(resolve(&offered, "dev", "db"), None);
        assert_eq!(resolve(&offered, "dev", "prod/db"), None);
        offered.insert("db".into(), HostVolumeInfo::default());
        assert_eq!(resolve(&offered, "prod", "db").unwrap().0, "db");
    }
}

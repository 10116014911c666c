//! CSI calls between the leader and a node. Every call is idempotent.
//!
//! The leader checks a controller's capabilities before it sends a call that needs one. The response
//! to a call whose description names none is `null`.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

use super::{AccessMode, AttachmentMode, Properties, Secrets, Topology, TopologyRequest};
use crate::id::AllocId;
use crate::time::Nanos;

/// Time that a node gives a plugin for a [`NodeCall`]. The leader waits a little longer.
pub const CONTROLLER_TIMEOUT: Nanos = Nanos::from_secs(120);

/// Maximum time for which the leader holds a [`ServerCall::Claim`] that it cannot grant yet.
pub const CLAIM_WAIT: Nanos = Nanos::from_secs(2);

/// CSI's `VolumeCapability`. The `Debug` output hides the flags, which may contain credentials.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MountCapability {
    /// Allowed readers and writers.
    pub access_mode: AccessMode,
    /// File system or block device.
    pub attachment_mode: AttachmentMode,
    /// File system type. Empty for the plugin's default.
    pub fs_type: String,
    /// Mount flags.
    pub mount_flags: Vec<String>,
}

stead_sys::redacted_debug!(MountCapability, access_mode, attachment_mode, fs_type);

/// Bounds of a volume's size in bytes. 0 means no bound.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CapacityRange {
    /// Minimum size.
    pub required_bytes: i64,
    /// Maximum size.
    pub limit_bytes: i64,
}

/// A call from the leader to a node. Each `external_id` is the provider's ID of a volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeCall {
    /// `CreateVolume`. Responds with [`CreatedVolume`]. At most one of the two sources is set.
    CreateVolume {
        plugin_id: String,
        name: String,
        capacity: CapacityRange,
        capabilities: Vec<MountCapability>,
        parameters: Properties,
        secrets: Secrets,
        snapshot_id: String,
        clone_id: String,
        topologies: Option<TopologyRequest>,
    },
    /// `DeleteVolume`.
    DeleteVolume { plugin_id: String, external_id: String, secrets: Secrets },
    /// `ValidateVolumeCapabilities`. Fails if the plugin rejects the capabilities.
    ValidateVolume {
        plugin_id: String,
        external_id: String,
        capabilities: Vec<MountCapability>,
        parameters: Properties,
        context: Properties,
        secrets: Secrets,
    },
    /// `ControllerPublishVolume`. Responds with [`ControllerPublished`].
    ControllerPublish {
        plugin_id: String,
        external_id: String,
        external_node_id: String,
        capability: MountCapability,
        read_only: bool,
        context: Properties,
        secrets: Secrets,
    },
    /// `ControllerUnpublishVolume`. `NOT_FOUND` is a success.
    ControllerUnpublish {
        plugin_id: String,
        external_id: String,
        external_node_id: String,
        secrets: Secrets,
    },
    /// `ControllerExpandVolume`. Responds with [`Expanded`].
    ControllerExpand {
        plugin_id: String,
        external_id: String,
        capacity: CapacityRange,
        capability: Option<MountCapability>,
        secrets: Secrets,
    },
    /// `ListVolumes`. Responds with [`super::ExternalVolumeList`]. A `max_entries` of 0 is no limit.
    ListVolumes { plugin_id: String, max_entries: i32, starting_token: String },
    /// `CreateSnapshot`. Responds with [`super::Snapshot`]; the leader adds the cluster's IDs.
    CreateSnapshot {
        plugin_id: String,
        external_id: String,
        name: String,
        parameters: Properties,
        secrets: Secrets,
    },
    /// `DeleteSnapshot`.
    DeleteSnapshot { plugin_id: String, snapshot_id: String, secrets: Secrets },
    /// `ListSnapshots`. Responds with [`super::SnapshotList`].
    ListSnapshots { plugin_id: String, max_entries: i32, starting_token: String, secrets: Secrets },
    /// Unpublishes the volume of an allocation that has stopped or that the servers do not know, and
    /// unstages it if no other allocation uses it. Succeeds if nothing is published, and fails while
    /// the allocation's tasks run.
    NodeDetach { plugin_id: String, namespace: String, volume_id: String, alloc_id: AllocId },
    /// `NodeExpandVolume` on the path at which the volume is published for the allocation. The leader
    /// ignores the response.
    NodeExpand {
        plugin_id: String,
        namespace: String,
        volume_id: String,
        external_id: String,
        alloc_id: AllocId,
        capacity: CapacityRange,
        capability: MountCapability,
        secrets: Secrets,
    },
}

impl NodeCall {
    /// Returns the ID of the plugin that serves the call.
    pub fn plugin_id(&self) -> &str {
        match self {
            Self::CreateVolume { plugin_id, .. }
            | Self::DeleteVolume { plugin_id, .. }
            | Self::ValidateVolume { plugin_id, .. }
            | Self::ControllerPublish { plugin_id, .. }
            | Self::ControllerUnpublish { plugin_id, .. }
            | Self::ControllerExpand { plugin_id, .. }
            | Self::ListVolumes { plugin_id, .. }
            | Self::CreateSnapshot { plugin_id, .. }
            | Self::DeleteSnapshot { plugin_id, .. }
            | Self::ListSnapshots { plugin_id, .. }
            | Self::NodeDetach { plugin_id, .. }
            | Self::NodeExpand { plugin_id, .. } => plugin_id,
        }
    }
}

/// Response to [`NodeCall::CreateVolume`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CreatedVolume {
    /// The provider's ID of the volume.
    pub external_id: String,
    /// Size in bytes, or 0 if unknown.
    pub capacity_bytes: i64,
    /// Context for later calls.
    pub context: Properties,
    /// Locations from which the volume is accessible.
    pub topologies: Vec<Topology>,
}

/// Response to [`NodeCall::ControllerPublish`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ControllerPublished {
    /// Context for the node plugin.
    pub publish_context: Properties,
}

/// Response to [`NodeCall::ControllerExpand`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Expanded {
    /// New size in bytes.
    pub capacity_bytes: i64,
    /// Whether a node must expand the file system.
    pub node_expansion_required: bool,
}

/// A call from a node to the leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServerCall {
    /// Claims the volume of the group's `volume` block `request`, and has it attached to the node.
    /// Responds with [`ClaimResponse`]. An error is temporary, and the node retries.
    ///
    /// `boot_id` is the kernel's boot ID. When it changes, the controller attaches the volume again.
    Claim { alloc_id: AllocId, request: String, boot_id: String },
    /// Reports that the node has unpublished the volume, and unstaged it unless another allocation
    /// uses it. `volume_id` is [`super::volume_id`] of the request. Succeeds if the claim or the volume
    /// does not exist. The response does not wait for the controller.
    Release { alloc_id: AllocId, namespace: String, volume_id: String },
}

/// Response to [`ServerCall::Claim`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClaimResponse {
    /// The node can stage and publish the volume.
    Granted(Box<Publication>),
    /// The claim was not granted within [`CLAIM_WAIT`]. The node calls again without a delay, and
    /// reports each new reason as a task event.
    Waiting { reason: String },
    /// The claim cannot be granted, and the allocation fails.
    Refused { reason: String },
}

/// The arguments of `NodeStageVolume` and `NodePublishVolume`. Never written to the node's disk,
/// because the secrets and mount flags are credentials.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Publication {
    /// ID of the plugin.
    pub plugin_id: String,
    /// Namespace of the volume.
    pub namespace: String,
    /// The cluster's ID of the volume.
    pub volume_id: String,
    /// The provider's ID of the volume.
    pub external_id: String,
    /// The requested modes, with the volume's mount options overridden by the job's.
    pub capability: MountCapability,
    /// Whether the allocation only reads.
    pub read_only: bool,
    /// The volume's context.
    pub context: Properties,
    /// The controller's response.
    pub publish_context: Properties,
    /// The volume's credentials.
    pub secrets: Secrets,
}

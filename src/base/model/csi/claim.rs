//! Claims of allocations and attachments to nodes. Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

use super::{Capability, Properties};
use crate::id::NodeId;
use crate::time::Timestamp;

/// An allocation's right to use a volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Claim {
    /// The allocation's node.
    #[serde(rename = "NodeID")]
    pub node_id: NodeId,
    /// Name of the group's `volume` block.
    pub request: String,
    /// The requested modes.
    pub capability: Capability,
    /// Whether the allocation only reads.
    pub read_only: bool,
    /// The node's boot ID when it last claimed the volume.
    #[serde(rename = "BootID")]
    pub boot_id: String,
    /// Time at which the node last requested an attachment for this claim.
    pub claim_time: Timestamp,
    /// Cause of the last failure to release the claim.
    pub error: String,
}

stead_sys::text_enum! {
    /// Progress of an [`Attachment`].
    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "lowercase")]
    pub enum AttachmentState {
        /// The controller must attach the volume, and may have done so.
        #[default]
        Attaching = "attaching",
        /// The node can stage and publish the volume.
        Attached = "attached",
        /// The controller must detach the volume, and may have done so.
        Detaching = "detaching",
    }
    /// Returns the name in JSON.
    pub fn as_str;
}

/// The connection of a volume to one node at the storage provider.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Attachment {
    /// Current state.
    pub state: AttachmentState,
    /// The provider's ID of the node, which outlives the node's garbage collection.
    #[serde(rename = "ExternalNodeID")]
    pub external_node_id: String,
    /// The modes of the node's claims.
    pub capability: Capability,
    /// Whether the plugin has a controller. Without one, attaching and detaching need no call.
    pub needs_controller: bool,
    /// The controller's response, which the node plugin needs. Not returned by the API.
    #[serde(skip_serializing_if = "Properties::is_empty")]
    pub publish_context: Properties,
    /// Capacity in bytes to which this node last expanded the file system.
    pub expanded_to: i64,
    /// Cause of the last failure to attach, expand or detach the volume.
    pub error: String,
}

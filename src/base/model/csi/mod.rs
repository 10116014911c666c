//! Container Storage Interface (CSI): volumes, plugins, claims, and the calls between the leader and
//! the nodes.
//!
//! An allocation has a [`Claim`] on a volume. The claims of one node share one [`Attachment`]. Both
//! are stored before the step that they announce, so the next leader repeats an interrupted step.
//!
//! ```text
//! Claim       (none) ──ServerCall::Claim──▶ held ──┬─ ServerCall::Release ─────────────┬─▶ (none)
//!                                                  ├─ allocation stopped or collected: │
//!                                                  │  NodeCall::NodeDetach ────────────┤
//!                                                  └─ allocation lost, node down ──────┘
//!
//! Attachment  (none) ──first claim──▶ Attaching ──NodeCall::ControllerPublish──▶ Attached
//!                                      │     ▲                                    │   │
//!                                      │     └─────── new claim, or a reboot ─────┘   │
//!                                      └──no claim left──▶ Detaching ◀──no claim left─┘
//!                                                             │ NodeCall::ControllerUnpublish
//!                                                             ▼
//!                                                           (none)
//! ```
//!
//! A claim is granted once its attachment is `Attached`; the node then stages and publishes the
//! volume. A claim waits while it conflicts with another claim, while its node is `Detaching`, and,
//! in a single-node mode, while any other node has an attachment.
//!
//! Pure: no I/O, clock or randomness.

mod access;
mod call;
mod claim;
mod plugin;
mod snapshot;
mod volume;

pub use access::{Usage, has_plugin, requested_volumes, requests};
pub use call::{
    CLAIM_WAIT, CONTROLLER_TIMEOUT, CapacityRange, ClaimResponse, ControllerPublished,
    CreatedVolume, Expanded, MountCapability, NodeCall, Publication, ServerCall,
};
pub use claim::{Attachment, AttachmentState, Claim};
pub use plugin::{
    ControllerInfo, NodeInfo, Plugin, PluginConfig, PluginInfo, PluginStub, PluginType,
};
pub use snapshot::{ExternalVolume, ExternalVolumeList, Snapshot, SnapshotList};
pub use volume::{
    AccessMode, AttachmentMode, Capability, REDACTED, Topology, TopologyRequest, Volume,
    VolumeStub, volume_id, volume_key,
};

/// Namespace of the variables that hold the secrets of volumes. It is not a valid name, and no token
/// has access to it.
pub const SECRETS_NAMESPACE: &str = "_csi";

/// Credentials for the storage provider. The `Debug` output hides them.
pub type Secrets = super::variable::Items;

/// Parameters or context, which only the plugin interprets.
pub type Properties = std::collections::BTreeMap<String, String>;

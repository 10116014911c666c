//! CSI volumes in Nomad's JSON. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Attachment, Claim, Plugin, Properties, Secrets};
use crate::id::{AllocId, NodeId};
use crate::time::{self, Timestamp};
use crate::volume::{MountOptions, VolumeRequest};
use crate::{Index, go_json};

/// Replaces the mount flags in the state and in responses.
pub const REDACTED: &str = "[REDACTED]";

/// Returns the key of a volume's record.
pub fn volume_key(namespace: &str, id: &str) -> String {
    format!("{namespace}/{id}")
}

/// Returns the ID of the volume that `request` selects for the allocation with index `instance`.
pub fn volume_id(request: &VolumeRequest, instance: u64) -> String {
    if request.per_alloc {
        format!("{}[{instance}]", request.source)
    } else {
        request.source.clone()
    }
}

stead_sys::text_enum! {
    /// The nodes and writers that can use a volume at once.
    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case")]
    pub enum AccessMode {
        /// Not set. The mode of a volume without claims.
        #[default]
        #[serde(rename = "")]
        Unknown = "",
        /// One reader.
        SingleNodeReaderOnly = "single-node-reader-only",
        /// One reader or writer.
        SingleNodeWriter = "single-node-writer",
        /// Readers on any number of nodes.
        MultiNodeReaderOnly = "multi-node-reader-only",
        /// One writer, and readers on any number of nodes.
        MultiNodeSingleWriter = "multi-node-single-writer",
        /// Readers and writers on any number of nodes.
        MultiNodeMultiWriter = "multi-node-multi-writer",
    }
    /// Returns the name in job files and JSON.
    pub fn as_str;
}

impl AccessMode {
    /// All modes but `Unknown`.
    pub const ALL: [Self; 5] = [
        Self::SingleNodeReaderOnly,
        Self::SingleNodeWriter,
        Self::MultiNodeReaderOnly,
        Self::MultiNodeSingleWriter,
        Self::MultiNodeMultiWriter,
    ];

    /// Returns the mode called `name`.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mode| mode.as_str() == name)
    }

    /// Whether several nodes can use the volume at once.
    pub fn is_multi_node(self) -> bool {
        matches!(
            self,
            Self::MultiNodeReaderOnly | Self::MultiNodeSingleWriter | Self::MultiNodeMultiWriter
        )
    }

    /// Whether the mode has a writer.
    pub fn is_writable(self) -> bool {
        matches!(
            self,
            Self::SingleNodeWriter | Self::MultiNodeSingleWriter | Self::MultiNodeMultiWriter
        )
    }
}

stead_sys::text_enum! {
    /// The form in which a task sees a volume.
    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case")]
    pub enum AttachmentMode {
        /// Not set. The mode of a volume without claims.
        #[default]
        #[serde(rename = "")]
        Unknown = "",
        /// A mounted file system.
        FileSystem = "file-system",
        /// A device node.
        BlockDevice = "block-device",
    }
    /// Returns the name in job files and JSON.
    pub fn as_str;
}

impl AttachmentMode {
    /// Returns the mode called `name`.
    pub fn parse(name: &str) -> Option<Self> {
        [Self::FileSystem, Self::BlockDevice].into_iter().find(|mode| mode.as_str() == name)
    }
}

/// One way to use a volume.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Capability {
    /// Allowed readers and writers.
    pub access_mode: AccessMode,
    /// File system or block device.
    pub attachment_mode: AttachmentMode,
}

impl Capability {
    /// Returns the modes of a group's `volume` block. An invalid mode becomes `Unknown`.
    pub fn of(request: &VolumeRequest) -> Self {
        Self {
            access_mode: AccessMode::parse(&request.access_mode).unwrap_or_default(),
            attachment_mode: AttachmentMode::parse(&request.attachment_mode).unwrap_or_default(),
        }
    }
}

/// A location in the storage provider's terms, such as a zone.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Topology {
    /// Value of each topological domain.
    #[serde(with = "go_json")]
    pub segments: BTreeMap<String, String>,
}

impl Topology {
    /// Whether this location has every segment of `area`.
    pub fn is_within(&self, area: &Self) -> bool {
        area.segments.iter().all(|(domain, value)| self.segments.get(domain) == Some(value))
    }
}

/// The locations from which a new volume must or should be accessible.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TopologyRequest {
    /// The volume must be accessible from at least one of these.
    #[serde(with = "go_json")]
    pub required: Vec<Topology>,
    /// Locations in order of preference.
    #[serde(with = "go_json")]
    pub preferred: Vec<Topology>,
}

/// A CSI volume, as submitted, stored and returned.
///
/// The fields from `access_mode` to `nodes_expected` are derived by [`Volume::with_status`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags, two of them Nomad's")]
pub struct Volume {
    /// User-chosen ID, unique in the namespace.
    #[serde(rename = "ID")]
    pub id: String,
    /// Display name, and the name under which the provider creates the volume.
    pub name: String,
    /// The provider's ID.
    #[serde(rename = "ExternalID")]
    pub external_id: String,
    /// Namespace.
    pub namespace: String,
    /// ID of the plugin.
    #[serde(rename = "PluginID")]
    pub plugin_id: String,
    /// Locations requested at creation.
    pub requested_topologies: Option<TopologyRequest>,
    /// Locations from which the volume is accessible. Empty means all.
    #[serde(deserialize_with = "go_json::deserialize")]
    pub topologies: Vec<Topology>,
    /// Default mount options. Only a request has the flags; elsewhere they are [`REDACTED`].
    pub mount_options: Option<MountOptions>,
    /// Credentials. Set only in a request.
    #[serde(deserialize_with = "go_json::deserialize")]
    pub secrets: Secrets,
    /// Parameters for the creation and validation of the volume.
    #[serde(deserialize_with = "go_json::deserialize")]
    pub parameters: Properties,
    /// Context that the plugin receives with each call.
    #[serde(deserialize_with = "go_json::deserialize")]
    pub context: Properties,
    /// Size in bytes, or 0 if unknown.
    pub capacity: i64,
    /// Requested minimum size in bytes, or 0.
    pub requested_capacity_min: i64,
    /// Requested maximum size in bytes, or 0.
    pub requested_capacity_max: i64,
    /// The ways in which jobs can use the volume.
    #[serde(with = "go_json")]
    pub requested_capabilities: Vec<Capability>,
    /// The provider's ID of the volume that this one is a clone of.
    #[serde(rename = "CloneID")]
    pub clone_id: String,
    /// The provider's ID of the snapshot that this volume is restored from.
    #[serde(rename = "SnapshotID")]
    pub snapshot_id: String,
    /// Access mode of the current claims.
    pub access_mode: AccessMode,
    /// Attachment mode of the current claims.
    pub attachment_mode: AttachmentMode,
    /// The allocations that read. As in Nomad, each value is `null`.
    #[serde(deserialize_with = "go_json::deserialize")]
    pub read_allocs: BTreeMap<AllocId, Value>,
    /// The allocations that write. As in Nomad, each value is `null`.
    #[serde(deserialize_with = "go_json::deserialize")]
    pub write_allocs: BTreeMap<AllocId, Value>,
    /// List stubs of the readers and writers.
    #[serde(deserialize_with = "go_json::deserialize")]
    pub allocations: Vec<Value>,
    /// Whether the plugin is healthy enough to place allocations.
    pub schedulable: bool,
    /// The name that the plugin reports.
    pub provider: String,
    /// The version that the plugin reports.
    pub provider_version: String,
    /// Whether the plugin needs a controller. Also stored, to outlast the controller's job.
    pub controller_required: bool,
    /// Number of healthy controller plugins.
    pub controllers_healthy: usize,
    /// Number of controller plugins that should run.
    pub controllers_expected: usize,
    /// Number of healthy node plugins.
    pub nodes_healthy: usize,
    /// Number of node plugins that should run.
    pub nodes_expected: usize,
    /// Always "never". Nomad's clients expect the field.
    #[serde(with = "time::rfc3339")]
    pub resource_exhausted: Timestamp,
    /// Claims by allocation. Nomad has no such field.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub claims: BTreeMap<AllocId, Claim>,
    /// Attachments by node. Nomad has no such field.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub attachments: BTreeMap<NodeId, Attachment>,
    /// Whether the volume has grown and its file system has not. Nomad has no such field.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub node_expansion_pending: bool,
    /// Whether the provider is deleting the volume, so that it accepts no claim. Nomad has no such
    /// field.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub deleting: bool,
    /// Whether secrets or mount flags are stored, encrypted, beside the volume. Nomad has no such
    /// field.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_secrets: bool,
    /// Raft index at creation.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
    /// Creation time.
    pub create_time: Timestamp,
    /// Time of the last change.
    pub modify_time: Timestamp,
}

impl Volume {
    /// Returns the key of the volume's record.
    pub fn key(&self) -> String {
        volume_key(&self.namespace, &self.id)
    }

    /// Whether the volume has a claim or an attachment.
    pub fn is_in_use(&self) -> bool {
        !self.claims.is_empty() || !self.attachments.is_empty()
    }

    /// Sets the derived fields but `allocations`, and removes the publish contexts.
    #[must_use]
    pub fn with_status(mut self, plugin: Option<&Plugin>) -> Self {
        for (id, claim) in &self.claims {
            let users =
                if claim.usage().writes() { &mut self.write_allocs } else { &mut self.read_allocs };
            users.insert(id.clone(), Value::Null);
        }
        let widest = self.claims.values().map(|claim| claim.capability).max().unwrap_or_default();
        (self.access_mode, self.attachment_mode) = (widest.access_mode, widest.attachment_mode);
        for attachment in self.attachments.values_mut() {
            attachment.publish_context.clear();
        }
        let Some(plugin) = plugin else { return self };
        if !plugin.provider.is_empty() {
            self.provider.clone_from(&plugin.provider);
            self.provider_version.clone_from(&plugin.version);
        }
        self.controller_required |= plugin.controller_required;
        self.controllers_healthy = plugin.controllers_healthy;
        self.controllers_expected = plugin.controllers_expected;
        self.nodes_healthy = plugin.nodes_healthy;
        self.nodes_expected = plugin.nodes_expected;
        self.schedulable =
            self.nodes_healthy > 0 && (self.controllers_healthy > 0 || !self.controller_required);
        self
    }

    /// Returns the ID by which the plugin knows the volume.
    pub fn remote_id(&self) -> &str {
        if self.external_id.is_empty() { &self.id } else { &self.external_id }
    }

    /// Returns one line for each step that is failing and being retried, with its cause.
    pub fn problems(&self) -> Vec<String> {
        let claims = self.claims.iter().filter(|(_, claim)| !claim.error.is_empty());
        let claims =
            claims.map(|(id, claim)| format!("allocation {}: {}", id.short(), claim.error));
        let nodes = self.attachments.iter().filter(|(_, node)| !node.error.is_empty());
        claims
            .chain(nodes.map(|(id, node)| format!("node {}: {}", id.short(), node.error)))
            .collect()
    }

    /// Returns the list entry of a volume whose derived fields are set.
    pub fn stub(&self) -> VolumeStub {
        VolumeStub {
            id: self.id.clone(),
            namespace: self.namespace.clone(),
            name: self.name.clone(),
            external_id: self.external_id.clone(),
            topologies: self.topologies.clone(),
            access_mode: self.access_mode,
            attachment_mode: self.attachment_mode,
            current_readers: self.read_allocs.len(),
            current_writers: self.write_allocs.len(),
            schedulable: self.schedulable,
            plugin_id: self.plugin_id.clone(),
            provider: self.provider.clone(),
            controller_required: self.controller_required,
            controllers_healthy: self.controllers_healthy,
            controllers_expected: self.controllers_expected,
            nodes_healthy: self.nodes_healthy,
            nodes_expected: self.nodes_expected,
            resource_exhausted: self.resource_exhausted,
            create_index: self.create_index,
            modify_index: self.modify_index,
            create_time: self.create_time,
            modify_time: self.modify_time,
        }
    }
}

/// A volume in a list. The fields are those of [`Volume`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VolumeStub {
    #[serde(rename = "ID")]
    pub id: String,
    pub namespace: String,
    pub name: String,
    #[serde(rename = "ExternalID")]
    pub external_id: String,
    #[serde(deserialize_with = "go_json::deserialize")]
    pub topologies: Vec<Topology>,
    pub access_mode: AccessMode,
    pub attachment_mode: AttachmentMode,
    pub current_readers: usize,
    pub current_writers: usize,
    pub schedulable: bool,
    #[serde(rename = "PluginID")]
    pub plugin_id: String,
    pub provider: String,
    pub controller_required: bool,
    pub controllers_healthy: usize,
    pub controllers_expected: usize,
    pub nodes_healthy: usize,
    pub nodes_expected: usize,
    #[serde(with = "time::rfc3339")]
    pub resource_exhausted: Timestamp,
    pub create_index: Index,
    pub modify_index: Index,
    pub create_time: Timestamp,
    pub modify_time: Timestamp,
}

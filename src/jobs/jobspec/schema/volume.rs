//! Schema of volume specifications. Pure: no I/O, clock or randomness.

use super::Kind::{Many, One, Text, TextBlock, TextList};
use super::constraint::CONSTRAINT;
use super::{BlockSchema, field, required, table};

/// A dynamic host volume. The capacities are strings until they are converted to bytes.
pub(crate) static HOST_VOLUME: BlockSchema = table(&[
    field("type", "@type", Text),
    field("id", "ID", Text),
    field("name", "Name", Text),
    field("namespace", "Namespace", Text),
    field("plugin_id", "PluginID", Text),
    field("node_pool", "NodePool", Text),
    field("node_id", "NodeID", Text),
    field("host_path", "HostPath", Text),
    field("capacity", "CapacityBytes", Text),
    field("capacity_min", "RequestedCapacityMinBytes", Text),
    field("capacity_max", "RequestedCapacityMaxBytes", Text),
    field("capability", "RequestedCapabilities", Many(&CAPABILITY)),
    field("constraint", "Constraints", Many(&CONSTRAINT)),
    field("parameters", "Parameters", TextBlock),
]);

/// A CSI volume. The capacities are strings until they are converted to bytes.
pub(crate) static CSI_VOLUME: BlockSchema = table(&[
    field("type", "@type", Text),
    required("id", "ID", Text),
    field("name", "Name", Text),
    field("namespace", "Namespace", Text),
    required("plugin_id", "PluginID", Text),
    field("external_id", "ExternalID", Text),
    field("snapshot_id", "SnapshotID", Text),
    field("clone_id", "CloneID", Text),
    field("capacity_min", "RequestedCapacityMin", Text),
    field("capacity_max", "RequestedCapacityMax", Text),
    field("capability", "RequestedCapabilities", Many(&CAPABILITY)),
    field("mount_options", "MountOptions", One(&MOUNT_OPTIONS)),
    field("topology_request", "RequestedTopologies", One(&TOPOLOGY_REQUEST)),
    field("secrets", "Secrets", TextBlock),
    field("parameters", "Parameters", TextBlock),
    field("context", "Context", TextBlock),
]);

static CAPABILITY: BlockSchema = table(&[
    required("access_mode", "AccessMode", Text),
    required("attachment_mode", "AttachmentMode", Text),
]);

static MOUNT_OPTIONS: BlockSchema =
    table(&[field("fs_type", "FSType", Text), field("mount_flags", "MountFlags", TextList)]);

static TOPOLOGY_REQUEST: BlockSchema = BlockSchema {
    fields: &[
        field("required", "Required", Many(&TOPOLOGIES)),
        field("preferred", "Preferred", Many(&TOPOLOGIES)),
    ],
    // The API has one list of topologies for each. As in Nomad, empty topologies are dropped.
    finish: Some(|request| {
        for blocks in request.values_mut() {
            let lists = blocks.as_array().into_iter().flatten();
            let all = lists.filter_map(|block| block["Topologies"].as_array()).flatten();
            let kept = all.filter(|one| one["Segments"].as_object().is_some_and(|s| !s.is_empty()));
            *blocks = kept.cloned().collect();
        }
    }),
};

static TOPOLOGIES: BlockSchema = table(&[field("topology", "Topologies", Many(&TOPOLOGY))]);

static TOPOLOGY: BlockSchema = table(&[field("segments", "Segments", TextBlock)]);

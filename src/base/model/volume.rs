//! Volume requests of a group and volume mounts of its tasks. Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

use super::go_json;

/// A group's `volume` block.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[expect(clippy::struct_excessive_bools, reason = "Nomad's request has these flags")]
pub struct VolumeRequest {
    /// Name within the group.
    pub name: String,
    /// `host` or `csi`.
    #[serde(rename = "Type")]
    pub kind: String,
    /// Name or ID of the volume.
    pub source: String,
    /// Whether the volume is read-only.
    pub read_only: bool,
    /// Whether replacement allocations keep the same volume.
    pub sticky: bool,
    /// Allowed number of readers and writers.
    pub access_mode: String,
    /// File system or block device.
    pub attachment_mode: String,
    /// CSI mount options.
    pub mount_options: Option<MountOptions>,
    /// Whether each allocation uses its own volume, selected by allocation index.
    pub per_alloc: bool,
}

/// Mount options of a CSI volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct MountOptions {
    /// File system type.
    #[serde(rename = "FSType")]
    pub fs_type: String,
    /// Mount flags.
    #[serde(with = "go_json")]
    pub mount_flags: Vec<String>,
}

/// A task's `volume_mount` block.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VolumeMount {
    /// The volume's name in the group.
    pub volume: String,
    /// Mount point inside the task.
    pub destination: String,
    /// Whether the mount is read-only.
    pub read_only: bool,
    /// `private`, `host-to-task` or `bidirectional`.
    pub propagation_mode: String,
    /// `SELinux` label.
    #[serde(rename = "SELinuxLabel")]
    pub selinux_label: String,
}

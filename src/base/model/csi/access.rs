//! The rules for sharing a volume, which the scheduler and the leader both apply.
//! Pure: no I/O, clock or randomness.

use super::{AccessMode, Capability, Claim, NodeInfo, Volume, volume_id};
use crate::allocation::Allocation;
use crate::group::TaskGroup;
use crate::volume::VolumeRequest;

/// Returns the group's CSI `volume` blocks.
pub fn requests(group: &TaskGroup) -> impl Iterator<Item = &VolumeRequest> {
    group.volumes.values().filter(|request| request.kind == "csi")
}

/// Returns the ID of each CSI volume that the allocation requests, with its usage.
pub fn requested_volumes(alloc: &Allocation) -> impl Iterator<Item = (String, Usage)> {
    alloc.group().into_iter().flat_map(requests).map(move |request| {
        (volume_id(request, alloc.index().unwrap_or_default()), Usage::of(request))
    })
}

/// Whether a task of the group is a CSI plugin.
pub fn has_plugin(group: &TaskGroup) -> bool {
    group.tasks.iter().any(|task| task.csi_plugin_config.is_some())
}

/// The way in which one allocation uses a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Usage {
    /// The requested modes.
    pub capability: Capability,
    /// Whether the request is read-only.
    pub read_only: bool,
}

impl Usage {
    /// Returns the usage that a `volume` block requests.
    pub fn of(request: &VolumeRequest) -> Self {
        Self { capability: Capability::of(request), read_only: request.read_only }
    }

    /// Whether the allocation can write.
    pub fn writes(self) -> bool {
        !self.read_only && self.capability.access_mode.is_writable()
    }

    /// Whether the allocation writes and must be the only one that does.
    pub fn is_sole_writer(self) -> bool {
        self.writes() && self.capability.access_mode != AccessMode::MultiNodeMultiWriter
    }

    /// Whether the two usages exclude each other. The stricter access mode applies.
    pub fn conflicts_with(self, other: Self) -> bool {
        !self.capability.can_share_with(other.capability)
            || (self.is_sole_writer() && other.writes())
            || (other.is_sole_writer() && self.writes())
    }
}

impl Claim {
    /// Returns the usage that the claim grants.
    pub fn usage(&self) -> Usage {
        Usage { capability: self.capability, read_only: self.read_only }
    }
}

impl Capability {
    /// Whether a volume can be in use with both capabilities at once.
    pub fn can_share_with(self, other: Self) -> bool {
        self.attachment_mode == other.attachment_mode
            && self.access_mode.is_multi_node()
            && other.access_mode.is_multi_node()
    }

    /// Whether this capability allows everything that `other` does.
    pub fn covers(self, other: Self) -> bool {
        let (own, wanted) = (self.access_mode, other.access_mode);
        self.attachment_mode == other.attachment_mode
            && (own.is_multi_node() || !wanted.is_multi_node())
            && (own.is_writable() || !wanted.is_writable())
            && (own == wanted || wanted != AccessMode::MultiNodeMultiWriter)
    }
}

impl Volume {
    /// Whether one of the volume's capabilities covers `wanted`.
    pub fn supports(&self, wanted: Capability) -> bool {
        self.requested_capabilities.iter().any(|own| own.covers(wanted))
    }

    /// Returns the reason why the volume does not support `wanted`, if it does not.
    pub fn missing_capability(&self, wanted: Capability) -> Option<String> {
        (!self.supports(wanted)).then(|| {
            format!(
                "CSI volume {} has no capability for access mode {} with attachment mode {}",
                self.id,
                wanted.access_mode.as_str(),
                wanted.attachment_mode.as_str()
            )
        })
    }

    /// Whether the node is in one of the volume's topologies.
    pub fn is_accessible_from(&self, node: &NodeInfo) -> bool {
        let location = node.accessible_topology.clone().unwrap_or_default();
        self.topologies.is_empty() || self.topologies.iter().any(|area| location.is_within(area))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::csi::AttachmentMode;

    fn capability(access_mode: AccessMode) -> Capability {
        Capability { access_mode, attachment_mode: AttachmentMode::FileSystem }
    }

    #[test]
    fn only_multi_node_modes_share_and_only_multi_writers_write_together() {
        let usage = |mode, read_only| Usage { capability: capability(mode), read_only };
        let single = usage(AccessMode::SingleNodeWriter, true);
        let reader = usage(AccessMode::MultiNodeReaderOnly, true);
        let sole = usage(AccessMode::MultiNodeSingleWriter, false);
        let many = usage(AccessMode::MultiNodeMultiWriter, false);
        let mut block = many;
        block.capability.attachment_mode = AttachmentMode::BlockDevice;
        for (a, b, conflicts) in [
            (single, single, true),
            (single, reader, true),
            (reader, reader, false),
            (reader, sole, false),
            (sole, sole, true),
            (sole, many, true),
            (many, many, false),
            (many, block, true),
        ] {
            assert_eq!(
                (a.conflicts_with(b), b.conflicts_with(a)),
                (conflicts, conflicts),
                "{a:?} {b:?}"
            );
        }
    }

    #[test]
    fn a_capability_covers_the_weaker_ones() {
        let covered = |own| {
            AccessMode::ALL.map(|wanted| u8::from(capability(own).covers(capability(wanted))))
        };
        assert_eq!(
            AccessMode::ALL.map(covered),
            [[1, 0, 0, 0, 0], [1, 1, 0, 0, 0], [1, 0, 1, 0, 0], [1, 1, 1, 1, 0], [1, 1, 1, 1, 1]]
        );
    }
}

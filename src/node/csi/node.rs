//! The node service: stages, publishes and expands volumes. Paths are those that the plugin sees.

use stead_model::csi::{CapacityRange, MountCapability, Publication, Secrets};

use crate::client::{Client, credentials, ignore_not_found};
use crate::error::CsiError;
use crate::messages::{
    self, NodeExpandVolumeRequest, NodePublishVolumeRequest, NodeStageVolumeRequest,
    NodeUnmountRequest,
};

/// The paths of a volume on a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VolumePaths {
    /// Directory that all users of the volume share. Empty if the plugin does not stage volumes.
    pub staging: String,
    /// Mount point for one allocation.
    pub target: String,
}

/// A request to grow a volume.
#[derive(Debug, Clone, Copy)]
pub struct Expansion<'a> {
    /// The provider's ID of the volume.
    pub external_id: &'a str,
    /// New size.
    pub capacity: CapacityRange,
    /// The way in which the volume is used, if known.
    pub capability: Option<&'a MountCapability>,
    /// The volume's credentials.
    pub secrets: &'a Secrets,
}

impl Client {
    /// Calls `NodeStageVolume`. The directory must exist.
    pub async fn stage(&self, volume: &Publication, staging: &str) -> Result<(), CsiError> {
        let request = NodeStageVolumeRequest {
            volume_id: volume.external_id.clone(),
            publish_context: volume.publish_context.clone(),
            staging_target_path: staging.to_owned(),
            volume_capability: Some((&volume.capability).into()),
            secrets: volume.secrets.0.clone(),
            volume_context: volume.context.clone(),
        };
        let hidden = credentials(&volume.secrets, [&volume.capability]);
        self.call("/csi.v1.Node/NodeStageVolume", request, &hidden).await
    }

    /// Calls `NodePublishVolume`. The parent of the target must exist.
    pub async fn publish(&self, volume: &Publication, paths: &VolumePaths) -> Result<(), CsiError> {
        let request = NodePublishVolumeRequest {
            volume_id: volume.external_id.clone(),
            publish_context: volume.publish_context.clone(),
            staging_target_path: paths.staging.clone(),
            target_path: paths.target.clone(),
            volume_capability: Some((&volume.capability).into()),
            readonly: volume.read_only,
            secrets: volume.secrets.0.clone(),
            volume_context: volume.context.clone(),
        };
        let hidden = credentials(&volume.secrets, [&volume.capability]);
        self.call("/csi.v1.Node/NodePublishVolume", request, &hidden).await
    }

    /// Calls `NodeUnpublishVolume`. An unknown volume is not an error.
    pub async fn unpublish(&self, external_id: &str, target: &str) -> Result<(), CsiError> {
        let request =
            NodeUnmountRequest { volume_id: external_id.to_owned(), path: target.to_owned() };
        ignore_not_found(self.call("/csi.v1.Node/NodeUnpublishVolume", request, &[]).await)
    }

    /// Calls `NodeUnstageVolume`. An unknown volume is not an error.
    pub async fn unstage(&self, external_id: &str, staging: &str) -> Result<(), CsiError> {
        let request =
            NodeUnmountRequest { volume_id: external_id.to_owned(), path: staging.to_owned() };
        ignore_not_found(self.call("/csi.v1.Node/NodeUnstageVolume", request, &[]).await)
    }

    /// Calls `NodeExpandVolume` on a published volume.
    pub async fn expand_on_node(
        &self,
        expansion: Expansion<'_>,
        paths: &VolumePaths,
    ) -> Result<(), CsiError> {
        let request = NodeExpandVolumeRequest {
            volume_id: expansion.external_id.to_owned(),
            volume_path: paths.target.clone(),
            capacity_range: messages::CapacityRange::of(expansion.capacity),
            staging_target_path: paths.staging.clone(),
            volume_capability: expansion.capability.map(Into::into),
            secrets: expansion.secrets.0.clone(),
        };
        let hidden = credentials(expansion.secrets, expansion.capability);
        self.call("/csi.v1.Node/NodeExpandVolume", request, &hidden).await
    }
}

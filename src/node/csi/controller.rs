//! The controller service: volumes, attachments and snapshots at the storage provider.

use stead_model::csi::{
    CapacityRange, ControllerPublished, CreatedVolume, Expanded, ExternalVolume,
    ExternalVolumeList, MountCapability, Properties, Secrets, Snapshot, SnapshotList,
    TopologyRequest,
};

use crate::client::{Client, credentials, ignore_not_found};
use crate::error::{Cause, CsiError, clean};
use crate::messages::{
    self, ControllerExpandVolumeRequest, ControllerExpandVolumeResponse,
    ControllerPublishVolumeRequest, ControllerPublishVolumeResponse,
    ControllerUnpublishVolumeRequest, CreateSnapshotRequest, CreateVolumeRequest,
    CreateVolumeResponse, DeleteRequest, ListRequest, ListSnapshotsResponse, ListVolumesResponse,
    SnapshotEntry, SourceId, TopologyRequirement, ValidateVolumeCapabilitiesRequest,
    ValidateVolumeCapabilitiesResponse, VolumeContentSource, VolumeEntry,
};
use crate::node::Expansion;

/// Maximum size of a response that the servers store: a new volume, or a publish context.
const MAX_STORED_BYTES: usize = 64 << 10;

/// A request to create a volume.
#[derive(Debug, Clone, Default)]
pub struct NewVolume {
    /// Name by which the plugin recognizes a repeated request.
    pub name: String,
    /// Size.
    pub capacity: CapacityRange,
    /// The ways in which the volume will be used.
    pub capabilities: Vec<MountCapability>,
    /// Parameters for the plugin.
    pub parameters: Properties,
    /// Credentials.
    pub secrets: Secrets,
    /// Snapshot to restore, or empty.
    pub snapshot_id: String,
    /// Volume to copy, or empty.
    pub clone_id: String,
    /// Locations from which the volume must be accessible.
    pub topologies: Option<TopologyRequest>,
}

/// A request to attach a volume to a node.
#[derive(Debug, Clone, Default)]
pub struct Attach {
    /// The provider's ID of the volume.
    pub external_id: String,
    /// The provider's ID of the node.
    pub external_node_id: String,
    /// The way in which the volume will be used.
    pub capability: MountCapability,
    /// Whether the node only reads.
    pub read_only: bool,
    /// The volume's context.
    pub context: Properties,
    /// Credentials.
    pub secrets: Secrets,
}

impl Client {
    /// Calls `CreateVolume`.
    pub async fn create_volume(&self, new: NewVolume) -> Result<CreatedVolume, CsiError> {
        const PATH: &str = "/csi.v1.Controller/CreateVolume";
        let source = |id: String| (!id.is_empty()).then_some(SourceId { id });
        let snapshot = source(new.snapshot_id);
        let volume = source(new.clone_id).filter(|_| snapshot.is_none());
        let has_source = snapshot.is_some() || volume.is_some();
        let requirement = new.topologies.map(|wanted| TopologyRequirement {
            requisite: wanted.required.iter().map(Into::into).collect(),
            preferred: wanted.preferred.iter().map(Into::into).collect(),
        });
        let request = CreateVolumeRequest {
            name: new.name,
            capacity_range: messages::CapacityRange::of(new.capacity),
            volume_capabilities: new.capabilities.iter().map(Into::into).collect(),
            parameters: new.parameters,
            secrets: new.secrets.0.clone(),
            volume_content_source: has_source.then_some(VolumeContentSource { snapshot, volume }),
            accessibility_requirements: requirement
                .filter(|one| !one.requisite.is_empty() || !one.preferred.is_empty()),
        };
        let hidden = credentials(&new.secrets, &new.capabilities);
        let response: CreateVolumeResponse = self.call(PATH, request, &hidden).await?;
        self.check_size(PATH, &response)?;
        let volume = response.volume.filter(|volume| !volume.id.is_empty());
        let volume = volume.ok_or_else(|| self.missing(PATH, "volume ID"))?;
        Ok(CreatedVolume {
            external_id: volume.id,
            capacity_bytes: volume.capacity_bytes.max(0),
            context: volume.context,
            topologies: volume.accessible_topology.into_iter().map(Into::into).collect(),
        })
    }

    /// Calls `DeleteVolume`. An unknown volume is not an error.
    pub async fn delete_volume(&self, id: String, secrets: &Secrets) -> Result<(), CsiError> {
        self.delete("/csi.v1.Controller/DeleteVolume", id, secrets).await
    }

    /// Calls `DeleteSnapshot`. An unknown snapshot is not an error.
    pub async fn delete_snapshot(&self, id: String, secrets: &Secrets) -> Result<(), CsiError> {
        self.delete("/csi.v1.Controller/DeleteSnapshot", id, secrets).await
    }

    async fn delete(
        &self,
        path: &'static str,
        id: String,
        secrets: &Secrets,
    ) -> Result<(), CsiError> {
        let request = DeleteRequest { id, secrets: secrets.0.clone() };
        ignore_not_found(self.call(path, request, &credentials(secrets, [])).await)
    }

    /// Calls `ValidateVolumeCapabilities`. Fails if the plugin gives a reason for not confirming them.
    pub async fn validate_volume(
        &self,
        external_id: String,
        capabilities: &[MountCapability],
        parameters: Properties,
        context: Properties,
        secrets: &Secrets,
    ) -> Result<(), CsiError> {
        const PATH: &str = "/csi.v1.Controller/ValidateVolumeCapabilities";
        let request = ValidateVolumeCapabilitiesRequest {
            volume_id: external_id,
            volume_context: context,
            volume_capabilities: capabilities.iter().map(Into::into).collect(),
            parameters,
            secrets: secrets.0.clone(),
        };
        let hidden = credentials(secrets, capabilities);
        let response: ValidateVolumeCapabilitiesResponse =
            self.call(PATH, request, &hidden).await?;
        // Some plugins return an empty response for every volume, which Nomad accepts.
        if response.confirmed.is_some() || response.message.is_empty() {
            return Ok(());
        }
        let message = clean(&response.message, &hidden);
        Err(self.error(PATH, Cause::Status { code: tonic::Code::InvalidArgument, message }))
    }

    /// Calls `ControllerPublishVolume`.
    pub async fn attach(&self, attach: Attach) -> Result<ControllerPublished, CsiError> {
        const PATH: &str = "/csi.v1.Controller/ControllerPublishVolume";
        let request = ControllerPublishVolumeRequest {
            volume_id: attach.external_id,
            node_id: attach.external_node_id,
            volume_capability: Some((&attach.capability).into()),
            readonly: attach.read_only,
            secrets: attach.secrets.0.clone(),
            volume_context: attach.context,
        };
        let hidden = credentials(&attach.secrets, [&attach.capability]);
        let response: ControllerPublishVolumeResponse = self.call(PATH, request, &hidden).await?;
        self.check_size(PATH, &response)?;
        Ok(ControllerPublished { publish_context: response.publish_context })
    }

    /// Calls `ControllerUnpublishVolume`. An unknown volume or node is not an error.
    pub async fn detach(
        &self,
        external_id: String,
        external_node_id: String,
        secrets: &Secrets,
    ) -> Result<(), CsiError> {
        const PATH: &str = "/csi.v1.Controller/ControllerUnpublishVolume";
        let request = ControllerUnpublishVolumeRequest {
            volume_id: external_id,
            node_id: external_node_id,
            secrets: secrets.0.clone(),
        };
        ignore_not_found(self.call(PATH, request, &credentials(secrets, [])).await)
    }

    /// Calls `ControllerExpandVolume`.
    pub async fn expand(&self, expansion: Expansion<'_>) -> Result<Expanded, CsiError> {
        let request = ControllerExpandVolumeRequest {
            volume_id: expansion.external_id.to_owned(),
            capacity_range: messages::CapacityRange::of(expansion.capacity),
            secrets: expansion.secrets.0.clone(),
            volume_capability: expansion.capability.map(Into::into),
        };
        let hidden = credentials(expansion.secrets, expansion.capability);
        let response: ControllerExpandVolumeResponse =
            self.call("/csi.v1.Controller/ControllerExpandVolume", request, &hidden).await?;
        Ok(Expanded {
            capacity_bytes: response.capacity_bytes.max(0),
            node_expansion_required: response.node_expansion_required,
        })
    }

    /// Calls `ListVolumes`.
    pub async fn list_volumes(
        &self,
        max_entries: i32,
        starting_token: String,
    ) -> Result<ExternalVolumeList, CsiError> {
        let request = ListRequest { max_entries, starting_token, secrets: Properties::new() };
        let response: ListVolumesResponse =
            self.call("/csi.v1.Controller/ListVolumes", request, &[]).await?;
        let volumes = response.entries.into_iter().filter_map(external_volume).collect();
        Ok(ExternalVolumeList { volumes, next_token: response.next_token })
    }

    /// Calls `CreateSnapshot`.
    pub async fn create_snapshot(
        &self,
        external_id: String,
        name: String,
        parameters: Properties,
        secrets: &Secrets,
    ) -> Result<Snapshot, CsiError> {
        const PATH: &str = "/csi.v1.Controller/CreateSnapshot";
        let request = CreateSnapshotRequest {
            source_volume_id: external_id,
            name,
            secrets: secrets.0.clone(),
            parameters,
        };
        let response: SnapshotEntry = self.call(PATH, request, &credentials(secrets, [])).await?;
        snapshot(response).ok_or_else(|| self.missing(PATH, "snapshot ID"))
    }

    /// Calls `ListSnapshots`.
    pub async fn list_snapshots(
        &self,
        max_entries: i32,
        starting_token: String,
        secrets: &Secrets,
    ) -> Result<SnapshotList, CsiError> {
        let request = ListRequest { max_entries, starting_token, secrets: secrets.0.clone() };
        let hidden = credentials(secrets, []);
        let response: ListSnapshotsResponse =
            self.call("/csi.v1.Controller/ListSnapshots", request, &hidden).await?;
        let snapshots = response.entries.into_iter().filter_map(snapshot).collect();
        Ok(SnapshotList { snapshots, next_token: response.next_token })
    }

    fn missing(&self, path: &'static str, field: &str) -> CsiError {
        self.error(path, Cause::Response(format!("the response has no {field}")))
    }

    fn check_size(
        &self,
        path: &'static str,
        response: &impl prost::Message,
    ) -> Result<(), CsiError> {
        if response.encoded_len() <= MAX_STORED_BYTES {
            return Ok(());
        }
        let text = format!("the response exceeds {} KiB", MAX_STORED_BYTES >> 10);
        Err(self.error(path, Cause::Response(text)))
    }
}

fn external_volume(entry: VolumeEntry) -> Option<ExternalVolume> {
    let (volume, status) = (entry.volume?, entry.status.unwrap_or_default());
    let (source, condition) =
        (volume.content_source.unwrap_or_default(), status.volume_condition.unwrap_or_default());
    Some(ExternalVolume {
        external_id: volume.id,
        capacity_bytes: volume.capacity_bytes,
        volume_context: volume.context,
        clone_id: source.volume.unwrap_or_default().id,
        snapshot_id: source.snapshot.unwrap_or_default().id,
        published_external_node_ids: status.published_node_ids,
        is_abnormal: condition.abnormal,
        status: clean(&condition.message, &[]),
    })
}

fn snapshot(entry: SnapshotEntry) -> Option<Snapshot> {
    let snapshot = entry.snapshot.filter(|snapshot| !snapshot.id.is_empty())?;
    Some(Snapshot {
        id: snapshot.id,
        external_source_volume_id: snapshot.source_volume_id,
        size_bytes: snapshot.size_bytes,
        create_time: snapshot.creation_time.unwrap_or_default().seconds,
        is_ready: snapshot.ready_to_use,
        ..Snapshot::default()
    })
}

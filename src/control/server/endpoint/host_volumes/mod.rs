//! Creates, registers, measures and deletes dynamic host volumes.
//!
//! The node acts first, and the record follows. `stead_model::host_volume` describes the protocol.
//!
//! - `spec`: validation, updates and node selection.
//! - `delete`: deletion, and the jobs that it affects.
//! - `node_calls`: the requests of nodes.

mod delete;
mod idle_users;
mod node_calls;
pub(crate) mod outdated;
mod spec;
mod unchanged;

use std::time::Duration;

pub use spec::HostVolumeAction;
use stead_model::Index;
use stead_model::host_volume::{
    HostVolume, NodeCall, Provisioned, TaskGroupClaim, VolumeState, VolumeUsage,
};
use stead_state::host_volumes::record_key;

use crate::{Server, ServerError, now};

/// Timeout of a call to a node. It exceeds the timeout of a plugin.
const CALL_TIMEOUT: Duration = Duration::from_mins(2);

/// A volume that was created, registered or updated.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct HostVolumeWritten {
    /// The volume as it was proposed.
    pub volume: HostVolume,
    /// Raft index of the change.
    pub index: Index,
    /// The node's warning, or an empty string.
    pub warning: String,
}

/// Options for deleting a host volume.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DeleteHostVolume {
    /// Whether the record is deleted even if the node is unreachable. The data then stays on the
    /// node, and the record returns if the node does.
    pub force: bool,
    /// Whether a volume with data is kept.
    pub if_empty: bool,
}

/// The result of a request to delete a host volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HostVolumeDeleted {
    /// The volume was deleted at this index.
    At(Index),
    /// The volume was kept because it holds data.
    HoldsData(VolumeUsage),
}

impl Server {
    /// Creates or registers a volume, or updates it if it has an ID.
    pub async fn put_host_volume(
        &self,
        action: HostVolumeAction,
        volume: HostVolume,
    ) -> Result<HostVolumeWritten, ServerError> {
        let prepared = spec::prepare(&self.state(), action, volume, stead_sys::ids::uuid(), now());
        let (server, volume) = (self.clone(), prepared.map_err(ServerError::Invalid)?);
        // A cancelled request must not leave a volume on the node without its record.
        let work = async move { server.provision_host_volume(action, volume).await };
        self.inner.tasks.persist("host-volume", work).await
    }

    async fn provision_host_volume(
        &self,
        action: HostVolumeAction,
        mut volume: HostVolume,
    ) -> Result<HostVolumeWritten, ServerError> {
        let _ticket = self.check_volume_lease(&volume)?;
        let call = match action {
            HostVolumeAction::Create => NodeCall::Create(Box::new(volume.clone())),
            HostVolumeAction::Register => NodeCall::Register(Box::new(volume.clone())),
        };
        let done: Provisioned = self.call_node(&volume.node_id, call, CALL_TIMEOUT).await?;
        (volume.host_path, volume.capacity_bytes) = (done.host_path, done.capacity_bytes);
        let index = self.store_host_volume(&volume).await?;
        self.evaluate_if_listed(&volume).await?;
        Ok(HostVolumeWritten { volume, index, warning: done.warning })
    }

    async fn store_host_volume(&self, volume: &HostVolume) -> Result<Index, ServerError> {
        self.put_record(&record_key(&volume.namespace, &volume.id), volume, None).await
    }

    /// Evaluates the node's jobs if it listed the volume before the record existed. A system job
    /// that skipped the node has no blocked evaluation.
    async fn evaluate_if_listed(&self, volume: &HostVolume) -> Result<(), ServerError> {
        let stored = self.state().host_volume(&volume.namespace, &volume.id);
        if stored.is_some_and(|stored| stored.state == VolumeState::Ready) {
            self.evaluate_node(&volume.node_id).await?;
        }
        Ok(())
    }

    /// Has the volume's node measure it.
    pub async fn host_volume_usage(&self, volume: &HostVolume) -> Result<VolumeUsage, ServerError> {
        let call = NodeCall::Usage { id: volume.id.clone() };
        self.call_node(&volume.node_id, call, CALL_TIMEOUT).await
    }

    /// Deletes the claim of a task group on a sticky volume.
    pub async fn delete_task_group_claim(
        &self,
        namespace: &str,
        id: &str,
    ) -> Result<Index, ServerError> {
        let key = record_key(namespace, id);
        let claim = self.state().record::<TaskGroupClaim>(&key);
        let job = claim.map(|it| stead_model::JobKey::new(namespace, it.value.job_id.as_str()));
        let _ticket = job.map(|job| self.check_job_lease(&job)).transpose()?;
        match self.delete_record::<TaskGroupClaim>(&key).await {
            Err(ServerError::NotFound(_)) => {
                Err(ServerError::NotFound("task group volume claim does not exist".to_owned()))
            }
            result => result,
        }
    }
}

//! Deletes host volumes. Their data goes to the trash of their node.

use stead_model::host_volume::{Deletion, HostVolume, NodeCall};
use stead_model::reason::Refusal;
use stead_model::trash::{self, TrashEntry, Trashed};
use stead_model::volume_call::{CallError, encode};
use stead_state::host_volumes::record_key;

use super::{CALL_TIMEOUT, DeleteHostVolume, HostVolumeDeleted};
use crate::{Server, ServerError};

impl Server {
    /// Deletes a volume that no allocation uses, with its claims. Its data goes to the trash.
    pub async fn delete_host_volume(
        &self,
        namespace: &str,
        id: &str,
        options: DeleteHostVolume,
    ) -> Result<HostVolumeDeleted, ServerError> {
        Ok(self.trash_host_volume(namespace, id, options, false).await?.0)
    }

    /// Like [`Self::delete_host_volume`], and returns the trash entries. With `no_trash`, the data is
    /// deleted at once.
    pub async fn trash_host_volume(
        &self,
        namespace: &str,
        id: &str,
        options: DeleteHostVolume,
        no_trash: bool,
    ) -> Result<(HostVolumeDeleted, Vec<TrashEntry>), ServerError> {
        let state = self.state();
        let Some(volume) = state.host_volume(namespace, id) else {
            return Err(ServerError::NotFound(format!("no such volume: {id}")));
        };
        self.check_volume_lease(&volume)?;
        let users = state.host_volume_users(&volume);
        let ids = users.iter().map(|alloc| alloc.id.as_str()).collect::<Vec<_>>().join(" ");
        if !ids.is_empty() {
            return Err(ServerError::Conflict(format!(
                "volume {id} {}: [{ids}]",
                Refusal::VolumeInUse
            )));
        }
        drop(state);
        let server = self.clone();
        let work = async move { server.remove_host_volume(volume, options, no_trash).await };
        self.inner.tasks.persist("host-volume", work).await
    }

    async fn remove_host_volume(
        &self,
        volume: HostVolume,
        options: DeleteHostVolume,
        no_trash: bool,
    ) -> Result<(HostVolumeDeleted, Vec<TrashEntry>), ServerError> {
        let _ticket = self.check_volume_lease(&volume)?;
        let (node, key) = (volume.node_id.clone(), record_key(&volume.namespace, &volume.id));
        let entries = match self.delete_on_node(volume, options, no_trash).await {
            Ok(Trashed { deletion: Deletion::Deleted, entries }) => entries,
            Ok(Trashed { deletion: Deletion::HoldsData(usage), entries }) => {
                return Ok((HostVolumeDeleted::HoldsData(usage), entries));
            }
            Err(error)
                if matches!(error, CallError::Unavailable(_))
                    || self.state().node(&node).is_none() =>
            {
                if !options.force {
                    return Err(ServerError::Conflict(format!(
                        "volume cannot be removed from unknown node without force=true: {error}"
                    )));
                }
                Vec::new()
            }
            Err(error) => return Err(error.into()),
        };
        let index = match self.delete_record::<HostVolume>(&key).await {
            // A concurrent request has deleted it.
            Err(ServerError::NotFound(_)) => self.state().index(),
            result => result?,
        };
        Ok((HostVolumeDeleted::At(index), entries))
    }

    async fn delete_on_node(
        &self,
        volume: HostVolume,
        options: DeleteHostVolume,
        no_trash: bool,
    ) -> Result<Trashed, CallError> {
        let (node, volume, confirmed) =
            (volume.node_id.clone(), Box::new(volume), !options.if_empty);
        let call = trash::NodeCall::TrashVolume { volume: volume.clone(), confirmed, no_trash };
        match self.call_node_with(&node, encode(&call)?, CALL_TIMEOUT).await {
            Err(CallError::Invalid(_)) => {}
            result => return result,
        }
        // A node of version 0.2.0 deletes data at once.
        let call = NodeCall::Delete { volume, confirmed: confirmed && no_trash };
        match self.try_call_node(&node, call, CALL_TIMEOUT).await? {
            Deletion::HoldsData(_) if !no_trash => Err(CallError::Conflict(
                "the volume's node has no trash; hint: upgrade its agent, or pass -no-trash to \
                 delete the data at once"
                    .to_owned(),
            )),
            deletion => Ok(Trashed { deletion, entries: Vec::new() }),
        }
    }
}

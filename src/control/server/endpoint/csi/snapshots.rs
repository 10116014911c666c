//! Requests that the controller serves without a change to the state: snapshots, and the provider's
//! list of volumes. The errors are Nomad's.

use serde_json::Value;
use stead_model::csi::{ExternalVolumeList, NodeCall, Secrets, Snapshot, SnapshotList, volume_key};

use super::secrets::Credentials;
use crate::{Server, ServerError, now};

/// A request for one page of a plugin's list.
#[derive(Debug, Clone, Default)]
pub struct CsiPage {
    /// ID of the plugin.
    pub plugin_id: String,
    /// Maximum number of entries, or 0 for the plugin's choice.
    pub per_page: i32,
    /// The token that the previous page returned.
    pub next_token: String,
}

impl Server {
    fn require_plugin(&self, id: &str) -> Result<(), ServerError> {
        let plugin = self.state().csi_plugin(id);
        plugin.map(drop).ok_or_else(|| ServerError::NotFound("no such plugin".to_owned()))
    }

    /// Lists the volumes of a storage provider.
    pub async fn list_external_volumes(
        &self,
        page: CsiPage,
    ) -> Result<ExternalVolumeList, ServerError> {
        let CsiPage { plugin_id, per_page: max_entries, next_token: starting_token } = page;
        self.require_plugin(&plugin_id)?;
        let missing = "unimplemented for this plugin";
        let controller =
            self.capable_controller(&plugin_id, |info| info.supports_list_volumes, missing)?;
        let call = NodeCall::ListVolumes { plugin_id, max_entries, starting_token };
        self.call_plugin(&controller.node, call, &Credentials::default()).await
    }

    /// Lists the snapshots of a storage provider.
    pub async fn list_csi_snapshots(
        &self,
        page: CsiPage,
        secrets: Secrets,
    ) -> Result<SnapshotList, ServerError> {
        let CsiPage { plugin_id, per_page: max_entries, next_token: starting_token } = page;
        self.require_plugin(&plugin_id)?;
        let missing = "plugin does not support listing snapshots";
        let controller =
            self.capable_controller(&plugin_id, |info| info.supports_list_snapshots, missing)?;
        let credentials = Credentials::default().with_secrets(secrets.clone());
        let call = NodeCall::ListSnapshots {
            plugin_id: plugin_id.clone(),
            max_entries,
            starting_token,
            secrets,
        };
        let mut list: SnapshotList = self.call_plugin(&controller.node, call, &credentials).await?;
        for snapshot in &mut list.snapshots {
            snapshot.plugin_id.clone_from(&plugin_id);
        }
        Ok(list)
    }

    /// Creates a snapshot of a registered volume. Without a name, the snapshot is named after the
    /// volume and the time.
    pub async fn create_csi_snapshot(
        &self,
        namespace: &str,
        request: Snapshot,
    ) -> Result<Snapshot, ServerError> {
        let id = request.source_volume_id;
        let _lock = self.lock_csi_volume(&volume_key(namespace, &id)).await;
        let volume = self.state().csi_volume(namespace, &id);
        let volume =
            volume.ok_or_else(|| ServerError::NotFound(format!("no such volume {id:?}")))?;
        let plugin_id = volume.plugin_id.clone();
        // Another plugin must not receive the volume's secrets.
        if !request.plugin_id.is_empty() && request.plugin_id != plugin_id {
            return Err(ServerError::Invalid(format!(
                "invalid plugin {:?}: volume {id:?} belongs to plugin {plugin_id:?}",
                request.plugin_id
            )));
        }
        let missing = format!("plugin {plugin_id:?} does not support snapshot");
        let controller = self.capable_controller(
            &plugin_id,
            |one| one.supports_create_delete_snapshot,
            &missing,
        )?;
        let name = if request.name.is_empty() {
            format!("{id}-{}", now().0 / 1_000_000)
        } else {
            request.name
        };
        let credentials = self.csi_credentials(&volume)?.with_secrets(request.secrets);
        let call = NodeCall::CreateSnapshot {
            plugin_id: plugin_id.clone(),
            external_id: volume.remote_id().to_owned(),
            name: name.clone(),
            parameters: request.parameters,
            secrets: credentials.secrets.clone(),
        };
        let created: Snapshot = (self.call_plugin(&controller.node, call, &credentials).await)
            .map_err(|error| {
                ServerError::Conflict(format!("could not create snapshot: {error}"))
            })?;
        Ok(Snapshot {
            source_volume_id: id,
            plugin_id,
            name,
            secrets: Secrets::default(),
            ..created
        })
    }

    /// Deletes a snapshot by the provider's ID.
    pub async fn delete_csi_snapshot(
        &self,
        plugin_id: &str,
        id: &str,
        secrets: Secrets,
    ) -> Result<(), ServerError> {
        self.require_plugin(plugin_id)?;
        if id.is_empty() {
            return Err(ServerError::Invalid("missing snapshot ID".to_owned()));
        }
        let missing = "plugin does not support snapshot";
        let controller =
            self.capable_controller(plugin_id, |one| one.supports_create_delete_snapshot, missing)?;
        let credentials = Credentials::default().with_secrets(secrets.clone());
        let call = NodeCall::DeleteSnapshot {
            plugin_id: plugin_id.to_owned(),
            snapshot_id: id.to_owned(),
            secrets,
        };
        let deleted = self.call_plugin::<Value>(&controller.node, call, &credentials).await;
        deleted
            .map(drop)
            .map_err(|error| ServerError::Conflict(format!("could not delete {id:?}: {error}")))
    }
}

//! Runs the leader's calls on the plugins of this node.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use stead_csi::{Attach, Client, Expansion, NewVolume};
use stead_model::AllocId;
use stead_model::csi::NodeCall;
use stead_model::volume_call::{CallError, encode};
use stead_sys::error::{self, ErrorKind};

use super::detach;
use super::error::MountError;
use super::layout::VolumeKey;
use super::record::{MountRecord, Phase};
use super::registry::Service;
use crate::context::ClientContext;

/// Time to wait for a plugin to become healthy, for example after a restart of the agent.
const PLUGIN_WAIT: Duration = Duration::from_secs(5);

impl From<MountError> for CallError {
    fn from(error: MountError) -> Self {
        match error {
            MountError::Plugin(error) => error.into(),
            other if other.kind() == ErrorKind::Unavailable => {
                Self::Unavailable(error::chain(&other))
            }
            other => Self::Failed(error::chain(&other)),
        }
    }
}

/// Runs one call and returns its response.
pub(crate) async fn serve(client: &Arc<ClientContext>, call: NodeCall) -> Result<Value, CallError> {
    match call {
        NodeCall::NodeDetach { plugin_id, namespace, volume_id, alloc_id } => {
            if client.csi.users.is_active(&alloc_id) {
                let text = format!("allocation {} is still using the volume", alloc_id.short());
                return Err(CallError::Conflict(text));
            }
            let volume = VolumeKey { namespace, id: volume_id };
            detach::detach_volume(client, &alloc_id, &volume).await?;
            detach::unmount_unknown(client, &plugin_id, &alloc_id, &volume).await?;
            Ok(Value::Null)
        }
        NodeCall::NodeExpand {
            namespace,
            volume_id,
            external_id,
            alloc_id,
            capacity,
            capability,
            secrets,
            ..
        } => {
            let (external_id, capability) = (external_id.as_str(), Some(&capability));
            let expansion = Expansion { external_id, capacity, capability, secrets: &secrets };
            expand(client, &alloc_id, &VolumeKey { namespace, id: volume_id }, expansion).await?;
            Ok(Value::Null)
        }
        call => {
            let plugins = &client.csi.plugins;
            let instance =
                plugins.healthy(call.plugin_id(), Service::Controller, PLUGIN_WAIT).await?;
            call_controller(&instance.client, call).await
        }
    }
}

async fn expand(
    client: &ClientContext,
    alloc: &AllocId,
    volume: &VolumeKey,
    expansion: Expansion<'_>,
) -> Result<(), CallError> {
    let _lock = client.csi.lock(volume).await;
    let records = MountRecord::select(&client.journal, |one| {
        (&one.key.alloc, &one.key.volume, one.phase) == (alloc, volume, Phase::Published)
    });
    let Some(record) = records.into_iter().min_by_key(|one| one.key.read_only) else {
        let text = format!("the volume is not yet mounted for allocation {}", alloc.short());
        return Err(CallError::Conflict(text));
    };
    let instance = client.csi.plugins.healthy(&record.plugin, Service::Node, PLUGIN_WAIT).await?;
    let node = instance.fingerprint.as_ref().and_then(|found| found.node.as_ref());
    if node.is_some_and(|node| node.supports_expand) {
        instance.client.expand_on_node(expansion, &instance.paths(&record.key)).await?;
    }
    Ok(())
}

#[expect(clippy::too_many_lines, reason = "one arm for each call")]
async fn call_controller(plugin: &Client, call: NodeCall) -> Result<Value, CallError> {
    match call {
        NodeCall::CreateVolume {
            name,
            capacity,
            capabilities,
            parameters,
            secrets,
            snapshot_id,
            clone_id,
            topologies,
            ..
        } => {
            let new = NewVolume {
                name,
                capacity,
                capabilities,
                parameters,
                secrets,
                snapshot_id,
                clone_id,
                topologies,
            };
            encode(&plugin.create_volume(new).await?)
        }
        NodeCall::DeleteVolume { external_id, secrets, .. } => {
            plugin.delete_volume(external_id, &secrets).await?;
            Ok(Value::Null)
        }
        NodeCall::ValidateVolume {
            external_id,
            capabilities,
            parameters,
            context,
            secrets,
            ..
        } => {
            plugin
                .validate_volume(external_id, &capabilities, parameters, context, &secrets)
                .await?;
            Ok(Value::Null)
        }
        NodeCall::ControllerPublish {
            external_id,
            external_node_id,
            capability,
            read_only,
            context,
            secrets,
            ..
        } => {
            let attach =
                Attach { external_id, external_node_id, capability, read_only, context, secrets };
            encode(&plugin.attach(attach).await?)
        }
        NodeCall::ControllerUnpublish { external_id, external_node_id, secrets, .. } => {
            plugin.detach(external_id, external_node_id, &secrets).await?;
            Ok(Value::Null)
        }
        NodeCall::ControllerExpand { external_id, capacity, capability, secrets, .. } => {
            let (external_id, capability) = (external_id.as_str(), capability.as_ref());
            let expansion = Expansion { external_id, capacity, capability, secrets: &secrets };
            encode(&plugin.expand(expansion).await?)
        }
        NodeCall::ListVolumes { max_entries, starting_token, .. } => {
            encode(&plugin.list_volumes(max_entries, starting_token).await?)
        }
        NodeCall::CreateSnapshot { external_id, name, parameters, secrets, .. } => {
            encode(&plugin.create_snapshot(external_id, name, parameters, &secrets).await?)
        }
        NodeCall::DeleteSnapshot { snapshot_id, secrets, .. } => {
            plugin.delete_snapshot(snapshot_id, &secrets).await?;
            Ok(Value::Null)
        }
        NodeCall::ListSnapshots { max_entries, starting_token, secrets, .. } => {
            encode(&plugin.list_snapshots(max_entries, starting_token, &secrets).await?)
        }
        NodeCall::NodeDetach { .. } | NodeCall::NodeExpand { .. } => {
            Err(CallError::Invalid("the call is not one of the controller service".to_owned()))
        }
    }
}

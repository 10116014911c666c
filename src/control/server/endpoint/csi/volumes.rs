//! Creates, registers, deletes, deregisters and detaches CSI volumes.
//!
//! A request that has reached the storage provider runs to its end even if its caller disconnects.

use std::time::Duration;

use serde_json::Value;
use stead_model::csi::{CreatedVolume, Expanded, NodeCall, Plugin, Secrets, Volume, volume_key};
use stead_model::reason::Refusal;
use stead_model::{AllocId, Index, NodeId};
use stead_state::records::RECORD_TOPIC;
use stead_state::{RowTable, State};

use super::controller::check_size;
use super::secrets::Credentials;
use super::spec;
use crate::leader::volume_watcher::runner::perform;
use crate::leader::volume_watcher::{self, Step, View as _};
use crate::{Server, ServerError, now};

/// Maximum number of CSI volumes in a cluster.
const MAX_VOLUMES: usize = 4096;
/// Time for which a deletion waits until the claims of stopped allocations are released.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(15);

/// A request to create or register a volume, or to update the one with the same ID.
#[derive(Debug, Clone, Default)]
pub struct PutCsiVolume {
    /// The specification, with its namespace.
    pub volume: Volume,
    /// Whether the storage provider must create the volume.
    pub create: bool,
    /// Whether the caller may refer to storage that another namespace has registered.
    pub is_operator: bool,
}

fn not_found(id: &str) -> ServerError {
    ServerError::NotFound(format!("volume not found: {id}"))
}

fn in_use(state: &State, volume: &Volume) -> ServerError {
    let detail = match live_claim(state, volume, None) {
        Some(alloc) => format!("hint: stop allocation {} first", alloc.short()),
        None => format!(
            "hint: it is not detached yet; see `stead volume status {}` for the cause",
            volume.id
        ),
    };
    ServerError::Conflict(format!("volume in use: {}; {detail}", volume.id))
}

/// Returns a claim, on `node` if that is set, whose allocation should keep running.
fn live_claim<'a>(state: &State, volume: &'a Volume, node: Option<&NodeId>) -> Option<&'a AllocId> {
    let claims =
        volume.claims.iter().filter(|(_, one)| node.is_none_or(|node| one.node_id == *node));
    claims.map(|(id, _)| id).find(|id| state.alloc(id).is_some_and(|alloc| !alloc.is_terminal()))
}

/// Fails if `volume` would use or clone storage that belongs to another registered volume.
fn check_owner(state: &State, volume: &Volume, request: &PutCsiVolume) -> Result<(), ServerError> {
    let others = state.csi_volumes().filter(|other| other.plugin_id == volume.plugin_id);
    for other in others.filter(|other| other.key() != volume.key()) {
        let is_foreign = other.namespace != volume.namespace && !request.is_operator;
        // A provider returns the existing volume for a name that it knows.
        let is_returned = !volume.external_id.is_empty() && other.remote_id() == volume.external_id;
        if request.create && (other.name == volume.name || is_returned) {
            return Err(ServerError::Conflict(format!(
                "another volume of plugin {} has the name {:?}; hint: choose a unique `name`",
                volume.plugin_id, volume.name
            )));
        }
        let is_same = !request.create && other.remote_id() == volume.remote_id();
        if is_foreign && (is_same || other.remote_id() == volume.clone_id) {
            return Err(ServerError::Denied(format!(
                "external volume {:?} is registered in another namespace; hint: use a management \
                 token to share it",
                other.remote_id()
            )));
        }
    }
    Ok(())
}

impl Server {
    /// Creates, registers or updates a volume, and returns it as it is stored. A larger minimum
    /// capacity expands it.
    pub async fn put_csi_volume(&self, request: PutCsiVolume) -> Result<Volume, ServerError> {
        let server = self.clone();
        let work = async move {
            let key = request.volume.key();
            let _lock = server.lock_csi_volume(&key).await;
            let result = server.put_locked(&request).await;
            server.delete_csi_credentials(&key).await;
            if let Ok(volume) = &result {
                server.retry_csi_placements(volume.modify_index).await;
            }
            result
        };
        self.inner.tasks.persist("CSI volume", work).await
    }

    /// Registers a volume as another cluster has stored it. The plugin need not run, so the storage
    /// provider is not queried. Only an operator may call this.
    pub async fn import_csi_volume(&self, source: Volume) -> Result<Volume, ServerError> {
        check_size("volume specification", &source)?;
        let (mut volume, _) = spec::split(source.clone(), &Credentials::default());
        if volume.has_secrets {
            let text = "an imported volume cannot have secrets or mount flags; hint: register it";
            return Err(ServerError::Invalid(text.to_owned()));
        }
        self.check_csi_spec(&volume)?;
        self.check_csi_count()?;
        (volume.topologies, volume.capacity) = (source.topologies, source.capacity);
        volume.controller_required = source.controller_required;
        (volume.create_time, volume.modify_time) = (now(), now());
        let key = volume.key();
        let _lock = self.lock_csi_volume(&key).await;
        let index = self.put_record(&key, &volume, Some(0)).await?;
        self.retry_csi_placements(index).await;
        Ok(Volume { create_index: index, modify_index: index, ..volume })
    }

    fn check_csi_spec(&self, volume: &Volume) -> Result<(), ServerError> {
        let Volume { namespace, id, .. } = volume;
        spec::validate(volume).map_err(ServerError::Invalid)?;
        if self.state().row(RowTable::Namespaces, namespace).is_none() {
            let text = format!("volume {id} is in nonexistent namespace {namespace}");
            return Err(ServerError::Invalid(text));
        }
        Ok(())
    }

    fn check_csi_count(&self) -> Result<(), ServerError> {
        if self.state().csi_volumes().count() >= MAX_VOLUMES {
            return Err(ServerError::Conflict(format!(
                "the cluster has reached its limit of {MAX_VOLUMES} CSI volumes"
            )));
        }
        Ok(())
    }

    async fn put_locked(&self, request: &PutCsiVolume) -> Result<Volume, ServerError> {
        let Volume { namespace, id, .. } = &request.volume;
        check_size("volume specification", &request.volume)?;
        let current = self.state().csi_volume(namespace, id);
        // New secrets repair a volume whose stored ones cannot be decrypted.
        let stored = match current.as_ref().map(|volume| self.csi_credentials(volume)) {
            Some(Err(error)) if request.volume.secrets.0.is_empty() => return Err(error),
            stored => stored.and_then(Result::ok).unwrap_or_default(),
        };
        let (volume, credentials) = spec::split(request.volume.clone(), &stored);
        self.check_csi_spec(&volume)?;
        let plugin = self.state().csi_plugin(&volume.plugin_id).ok_or_else(|| {
            let text = format!("{}: {} could be found", Refusal::UnknownPlugin, volume.plugin_id);
            ServerError::NotFound(text)
        })?;
        match current {
            Some(current) => self.update_spec(&current, &volume, &credentials, &stored).await,
            None => self.add_volume(request, volume, &plugin, &credentials).await,
        }
    }

    async fn add_volume(
        &self,
        request: &PutCsiVolume,
        mut volume: Volume,
        plugin: &Plugin,
        credentials: &Credentials,
    ) -> Result<Volume, ServerError> {
        self.check_csi_count()?;
        volume.provider.clone_from(&plugin.provider);
        volume.provider_version.clone_from(&plugin.version);
        volume.controller_required = plugin.controller_required;
        if request.create {
            // A monolith that is not running gets the error about its health.
            let is_node_only = !plugin.controller_required && plugin.controllers_expected == 0;
            if is_node_only && plugin.nodes_healthy > 0 {
                return Err(ServerError::Invalid("plugin has no controller".to_owned()));
            }
            volume.controller_required = true;
            volume.external_id.clear();
            check_owner(&self.state(), &volume, request)?;
            self.create_at_provider(&mut volume, credentials).await?;
            check_owner(&self.state(), &volume, request)?;
        } else {
            check_owner(&self.state(), &volume, request)?;
            self.validate_at_provider(&volume, credentials).await?;
            let requested = volume.requested_topologies.clone();
            volume.topologies = requested.unwrap_or_default().required;
        }
        let key = volume.key();
        if volume.has_secrets {
            self.put_csi_credentials(&key, credentials).await?;
        }
        (volume.create_time, volume.modify_time) = (now(), now());
        let index = self.put_record(&key, &volume, Some(0)).await?;
        Ok(Volume { create_index: index, modify_index: index, ..volume })
    }

    async fn create_at_provider(
        &self,
        volume: &mut Volume,
        credentials: &Credentials,
    ) -> Result<(), ServerError> {
        let missing = "plugin does not support creating volumes";
        let controller =
            self.capable_controller(&volume.plugin_id, |one| one.supports_create_delete, missing)?;
        // A plugin that ignored the source would create an empty volume.
        if !volume.clone_id.is_empty() && !controller.info.supports_clone {
            return Err(ServerError::Invalid("plugin does not support cloning volumes".to_owned()));
        }
        if !volume.snapshot_id.is_empty() && !controller.info.supports_create_delete_snapshot {
            return Err(ServerError::Invalid("plugin does not support snapshot".to_owned()));
        }
        let call = NodeCall::CreateVolume {
            plugin_id: volume.plugin_id.clone(),
            name: volume.name.clone(),
            capacity: spec::capacity(volume),
            capabilities: credentials.capabilities(volume),
            parameters: volume.parameters.clone(),
            secrets: credentials.secrets.clone(),
            snapshot_id: volume.snapshot_id.clone(),
            clone_id: volume.clone_id.clone(),
            topologies: volume.requested_topologies.clone(),
        };
        let created: CreatedVolume = self.call_plugin(&controller.node, call, credentials).await?;
        check_size("plugin's description of the volume", &created)?;
        if created.external_id.is_empty() {
            return Err(ServerError::Conflict("the plugin returned no volume ID".to_owned()));
        }
        volume.external_id = created.external_id;
        volume.capacity = created.capacity_bytes;
        volume.context = created.context;
        volume.topologies = created.topologies;
        Ok(())
    }

    async fn validate_at_provider(
        &self,
        volume: &Volume,
        credentials: &Credentials,
    ) -> Result<(), ServerError> {
        if !volume.controller_required {
            return Ok(());
        }
        let controller = self.csi_controller(&volume.plugin_id)?;
        let call = NodeCall::ValidateVolume {
            plugin_id: volume.plugin_id.clone(),
            external_id: volume.remote_id().to_owned(),
            capabilities: credentials.capabilities(volume),
            parameters: volume.parameters.clone(),
            context: volume.context.clone(),
            secrets: credentials.secrets.clone(),
        };
        self.call_plugin::<Value>(&controller.node, call, credentials).await.map(drop)
    }

    async fn update_spec(
        &self,
        current: &Volume,
        wanted: &Volume,
        credentials: &Credentials,
        stored: &Credentials,
    ) -> Result<Volume, ServerError> {
        let has_new_flags = credentials.mount_flags != stored.mount_flags;
        spec::check_update(current, wanted, has_new_flags).map_err(ServerError::Invalid)?;
        let mut updated = current.clone();
        spec::update(&mut updated, wanted);
        if updated.requested_capabilities != current.requested_capabilities {
            self.validate_at_provider(&updated, credentials).await?;
        }
        let expanded = if spec::needs_expansion(current, wanted) {
            Some(self.expand_at_provider(&updated, credentials).await?)
        } else {
            None
        };
        let key = current.key();
        if wanted.has_secrets && credentials != stored {
            self.put_csi_credentials(&key, credentials).await?;
        }
        let change = |_: &State, volume: &mut Volume| {
            spec::update(volume, wanted);
            if let Some(expanded) = expanded {
                volume.capacity = expanded.capacity_bytes.max(wanted.requested_capacity_min);
                volume.node_expansion_pending |= expanded.node_expansion_required;
            }
        };
        let written = self.update_csi_volume(&key, change).await?;
        written.map(|((), volume)| volume).ok_or_else(|| not_found(&current.id))
    }

    /// Has the controller expand the volume. A plugin may also leave all the work to its nodes.
    async fn expand_at_provider(
        &self,
        volume: &Volume,
        credentials: &Credentials,
    ) -> Result<Expanded, ServerError> {
        let controller = if volume.controller_required {
            Some(self.csi_controller(&volume.plugin_id)?)
        } else {
            None
        };
        let Some(controller) = controller.filter(|one| one.info.supports_expand) else {
            let plugin = self.state().csi_plugin(&volume.plugin_id).unwrap_or_default();
            let mut nodes = plugin.nodes.values().filter_map(|report| report.node_info.as_ref());
            if nodes.any(|node| node.supports_expand) {
                return Ok(Expanded { capacity_bytes: 0, node_expansion_required: true });
            }
            let text = "expand is not implemented by this controller plugin";
            return Err(ServerError::Invalid(text.to_owned()));
        };
        let claimed = volume.claims.values().next().map(|claim| claim.capability);
        let call = NodeCall::ControllerExpand {
            plugin_id: volume.plugin_id.clone(),
            external_id: volume.remote_id().to_owned(),
            capacity: spec::capacity(volume),
            capability: claimed.map(|claimed| credentials.capability(volume, claimed, None)),
            secrets: credentials.secrets.clone(),
        };
        let expanded = self.call_plugin(&controller.node, call, credentials).await;
        expanded.map_err(|error| ServerError::Conflict(format!("unable to expand volume: {error}")))
    }

    /// Waits for a short time while a volume is being released by allocations that have stopped.
    async fn wait_until_released(&self, key: &str) {
        let is_settled = |state: &State| {
            state.record::<Volume>(key).is_none_or(|stored| {
                !stored.value.is_in_use() || live_claim(state, &stored.value, None).is_some()
            })
        };
        // Index 2 ends a query that waits for an index above 1.
        let query = |state: &State| (1 + Index::from(is_settled(state)), ());
        self.watch().block(&[RECORD_TOPIC], 1, RELEASE_TIMEOUT, query).await;
    }

    /// Deletes a volume at its storage provider, and deregisters it. `secrets` add to the volume's.
    pub async fn delete_csi_volume(
        &self,
        namespace: &str,
        id: &str,
        secrets: Secrets,
    ) -> Result<Index, ServerError> {
        let (server, key, id) = (self.clone(), volume_key(namespace, id), id.to_owned());
        self.wait_until_released(&key).await;
        let tickets = self.check_csi_leases(namespace, &id)?;
        let work = async move {
            let _tickets = tickets;
            let _lock = server.lock_csi_volume(&key).await;
            let volume = server.close_volume(&key, &id, false).await?;
            // After a failure, the volume watcher accepts claims again.
            server.delete_at_provider(&volume, secrets).await?;
            server.remove_volume(&key).await
        };
        self.inner.tasks.persist("CSI volume", work).await
    }

    async fn delete_at_provider(
        &self,
        volume: &Volume,
        secrets: Secrets,
    ) -> Result<(), ServerError> {
        let missing = "plugin does not support deleting volumes; hint: deregister the volume";
        let controller =
            self.capable_controller(&volume.plugin_id, |one| one.supports_create_delete, missing)?;
        let is_alias = |other: &Volume| {
            (&other.plugin_id, other.remote_id()) == (&volume.plugin_id, volume.remote_id())
                && other.key() != volume.key()
        };
        if self.state().csi_volumes().any(|other| is_alias(&other)) {
            return Err(ServerError::Conflict(format!(
                "another volume is registered with external ID {:?}; hint: deregister one of them",
                volume.remote_id()
            )));
        }
        let credentials = self.csi_credentials(volume)?.with_secrets(secrets);
        let call = NodeCall::DeleteVolume {
            plugin_id: volume.plugin_id.clone(),
            external_id: volume.remote_id().to_owned(),
            secrets: credentials.secrets.clone(),
        };
        self.call_plugin::<Value>(&controller.node, call, &credentials).await.map(drop)
    }

    /// Removes a volume from the cluster and leaves its data alone. `force` discards the claims of
    /// stopped allocations and the attachments, without a call to the plugin.
    pub async fn deregister_csi_volume(
        &self,
        namespace: &str,
        id: &str,
        force: bool,
    ) -> Result<Index, ServerError> {
        let key = volume_key(namespace, id);
        if !force {
            self.wait_until_released(&key).await;
        }
        let _lock = self.lock_csi_volume(&key).await;
        let _tickets = self.check_csi_leases(namespace, id)?;
        self.close_volume(&key, id, force).await?;
        self.remove_volume(&key).await
    }

    /// Stops an unused volume from accepting claims. The caller holds its lock.
    async fn close_volume(&self, key: &str, id: &str, force: bool) -> Result<Volume, ServerError> {
        let close = |state: &State, volume: &mut Volume| {
            let may_run =
                |id: &AllocId| state.alloc(id).is_some_and(|one| !one.is_client_terminal());
            if volume.is_in_use() && (!force || volume.claims.keys().any(may_run)) {
                return Err(in_use(state, volume));
            }
            volume.deleting = true;
            Ok(())
        };
        let (closed, volume) =
            self.update_csi_volume(key, close).await?.ok_or_else(|| not_found(id))?;
        closed.map(|()| volume)
    }

    async fn remove_volume(&self, key: &str) -> Result<Index, ServerError> {
        let index = self.delete_record::<Volume>(key).await?;
        self.delete_csi_credentials(key).await;
        Ok(index)
    }

    /// Detaches a volume from a node now, and returns the cause if that fails. The claims of a node
    /// that is down or disconnected are removed whatever the status of their allocations.
    pub async fn detach_csi_volume(
        &self,
        namespace: &str,
        id: &str,
        node: &NodeId,
    ) -> Result<Index, ServerError> {
        let key = volume_key(namespace, id);
        let begin = |state: &State, volume: &mut Volume| begin_detach(state, volume, node);
        let begun = self.update_csi_volume(&key, begin).await?;
        begun.ok_or_else(|| ServerError::NotFound("no such volume".to_owned()))?.0?;
        loop {
            let state = self.state();
            let volume = state.csi_volume(namespace, id);
            let Some(volume) = volume.filter(|volume| volume.attachments.contains_key(node)) else {
                return Ok(state.index());
            };
            let is_due = |step: &Step| match step {
                Step::Unpublish(alloc) | Step::Abandon(alloc) => {
                    volume.claims.get(alloc).is_some_and(|claim| claim.node_id == *node)
                }
                Step::BeginDetach(from) | Step::Detach(from) => from == node,
                Step::Attach(_) | Step::Expand(..) | Step::CancelDelete => false,
            };
            let step = volume_watcher::steps(&volume, &*state).into_iter().find(is_due);
            let step = step.ok_or_else(|| {
                ServerError::Conflict(format!(
                    "volume in use: {id}; hint: wait until its allocations on node {} have stopped",
                    node.short()
                ))
            })?;
            drop(state);
            perform(self, &key, &step).await?;
        }
    }
}

fn begin_detach(state: &State, volume: &mut Volume, node: &NodeId) -> Result<(), ServerError> {
    if !volume.attachments.contains_key(node) {
        state.node(node).ok_or_else(ServerError::node_not_found)?;
        volume_watcher::detach_unrecorded(volume, node, state);
    } else if !state.is_reachable(node) {
        let claims = volume.claims.iter().filter(|(_, claim)| claim.node_id == *node);
        for alloc in claims.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            volume_watcher::abandon(volume, &alloc);
        }
    } else if let Some(alloc) = live_claim(state, volume, Some(node)) {
        return Err(ServerError::Conflict(format!(
            "volume in use: {}; hint: stop allocation {} first",
            volume.id,
            alloc.short()
        )));
    }
    Ok(())
}

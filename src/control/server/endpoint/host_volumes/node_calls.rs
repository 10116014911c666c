//! Handles the requests of nodes about their host volumes.

use serde_json::Value;
use stead_model::host_volume::{
    FirstUse, HostVolume, MAX_VOLUMES_PER_NODE, NAMED_PLUGIN, ServerCall, VolumeState,
};
use stead_model::volume_call::encode;
use stead_model::volume_use::needs_own_copies;
use stead_model::{AllocId, Allocation, NodeId, NodeStatus, image_volume, named_volume};
use stead_state::State;
use stead_state::host_volumes::record_key;
use stead_sys::sort::Order as _;

use super::outdated::OutdatedVolumes;
use super::spec;
use crate::{Server, ServerError, now};

impl Server {
    /// Handles a call from `node`, which the caller has authenticated.
    pub(crate) async fn host_volume_call(
        &self,
        node: &NodeId,
        call: ServerCall,
    ) -> Result<Value, ServerError> {
        Ok(match call {
            ServerCall::FirstUse { alloc_id, name, is_local } => {
                encode(&self.grant_named_volume(node, &alloc_id, name, is_local).await?)?
            }
            ServerCall::Sync { volumes } => encode(&self.sync_host_volumes(node, volumes).await?)?,
        })
    }

    async fn grant_named_volume(
        &self,
        node: &NodeId,
        alloc_id: &AllocId,
        name: String,
        is_local: bool,
    ) -> Result<FirstUse, ServerError> {
        let alloc = self.state().alloc(alloc_id).cloned();
        let is_of_image = |alloc: &Allocation| {
            let index = alloc.index().unwrap_or_default();
            alloc.job.as_deref().zip(alloc.group()).is_some_and(|(job, group)| {
                image_volume::of_instance(job, group, index).any(|own| own == name)
            })
        };
        let is_entitled = |alloc: &Allocation| {
            alloc.node_id == *node
                && !alloc.is_client_terminal()
                && (alloc.group().is_some_and(named_volume::is_used_by) || is_of_image(alloc))
        };
        let Some(alloc) = alloc.filter(|alloc| is_entitled(alloc)) else {
            return Ok(FirstUse::Refused("the allocation no longer runs on this node".to_owned()));
        };
        let mut volume = HostVolume {
            namespace: alloc.namespace.clone(),
            id: stead_sys::ids::uuid(),
            name,
            plugin_id: NAMED_PLUGIN.to_owned(),
            node_id: node.clone(),
            create_time: now(),
            ..HostVolume::default()
        };
        volume.modify_time = volume.create_time;
        volume.requested_capabilities = spec::default_capabilities(&volume);
        if let Err(reason) = spec::validate(&volume) {
            return Ok(FirstUse::Refused(reason));
        }
        let owner = alloc.job.as_deref().zip(alloc.group());
        // Only the scheduler decides whether the volume of an image ties its job to a node.
        let may_copy = !is_local
            || image_volume::is_name(&volume.name)
            || owner.is_some_and(|(job, group)| needs_own_copies(job, group));
        if let Some(decided) = decide(&self.state(), &volume, may_copy) {
            return Ok(decided);
        }
        self.check_left_volume(&alloc, &volume).await?;
        if self.state().host_volumes_on(node).len() >= MAX_VOLUMES_PER_NODE {
            return Ok(FirstUse::Refused(format!(
                "the node has reached its limit of {MAX_VOLUMES_PER_NODE} volumes; hint: move \
                 volumes to another node with `stead volume move`, or to the trash with `stead \
                 volume delete`"
            )));
        }
        self.store_host_volume(&volume).await?;
        // Of concurrent requests for one name, the first record wins.
        let decided = decide(&self.state(), &volume, may_copy);
        if !matches!(&decided, Some(FirstUse::Granted(first)) if first.id == volume.id) {
            self.delete_record::<HostVolume>(&record_key(&volume.namespace, &volume.id)).await?;
        }
        decided.ok_or_else(|| ServerError::Conflict("the volume was deleted".to_owned()))
    }

    async fn sync_host_volumes(
        &self,
        node: &NodeId,
        volumes: Vec<HostVolume>,
    ) -> Result<Vec<HostVolume>, ServerError> {
        let mut free =
            MAX_VOLUMES_PER_NODE.saturating_sub(self.state().host_volumes_on(node).len());
        let mut has_changed = false;
        for reported in volumes.into_iter().take(MAX_VOLUMES_PER_NODE) {
            let stored = self.state().host_volume(&reported.namespace, &reported.id);
            let is_new = stored.as_ref().is_none_or(|stored| stored.node_id != *node);
            let Some(volume) = reconcile(&self.state(), node, reported, stored) else { continue };
            if is_new {
                let Some(left) = free.checked_sub(1) else { continue };
                free = left;
                tracing::info!(volume = %volume.id, %node, "recording a host volume that its node reported");
            }
            self.store_host_volume(&volume).await?;
            has_changed = true;
        }
        if has_changed && self.state().node(node).is_some() {
            self.evaluate_node(node).await?;
        }
        Ok(self.state().host_volumes_on(node))
    }
}

/// Returns the response to a first use, or `None` if the volume needs a record.
fn decide(state: &State, wanted: &HostVolume, may_copy: bool) -> Option<FirstUse> {
    let namesakes = state.host_volumes(&wanted.namespace).filter(|one| one.name == wanted.name);
    let (mut named, ordinary): (Vec<_>, Vec<_>) = namesakes.partition(HostVolume::is_named);
    named.order_by_key(|volume| volume.create_index);
    // The record that this request has just written yields to any older one.
    let is_contested = !may_copy && named.first().is_some_and(|first| first.id != wanted.id);
    let is_usable =
        |one: &&HostVolume| one.node_id == wanted.node_id && !(is_contested && one.id == wanted.id);
    if let Some(own) = named.iter().find(is_usable) {
        return Some(FirstUse::Granted(Box::new(own.clone())));
    }
    if let Some(other) = named.first().filter(|_| !may_copy) {
        let node = state.node(&other.node_id).map_or("a removed node", |node| node.name.as_str());
        return Some(FirstUse::Refused(format!(
            "its data is on {node} ({}); hint: add a `constraint` for that node, or use a name \
             without variables of the node",
            other.node_id.short()
        )));
    }
    (named.is_empty() && !ordinary.is_empty()).then(|| {
        let reason = "the namespace has a host volume of that name that is not a Docker named \
                      volume; hint: mount it with a `volume` block";
        FirstUse::Refused(reason.to_owned())
    })
}

/// Returns the record to write for a volume that `node` reported, if any.
fn reconcile(
    state: &State,
    node: &NodeId,
    reported: HostVolume,
    stored: Option<HostVolume>,
) -> Option<HostVolume> {
    if reported.id.is_empty()
        || spec::validate(&reported).is_err()
        || OutdatedVolumes::contains(state, node, &reported.id)
    {
        return None;
    }
    let Some(stored) = stored else {
        // The state machine makes it ready if the node lists it.
        let state = VolumeState::Unavailable;
        return Some(HostVolume { node_id: node.clone(), state, ..reported });
    };
    // A host that registered under a new ID takes over its volumes, but not those of a live node.
    let is_live = state.node(&stored.node_id).is_some_and(|old| old.status != NodeStatus::Down);
    if stored.node_id != *node && is_live {
        return None;
    }
    let updated = HostVolume {
        node_id: node.clone(),
        host_path: reported.host_path,
        capacity_bytes: reported.capacity_bytes,
        ..stored.clone()
    };
    (updated != stored).then_some(updated)
}

//! Finds the data that the removal of a node or a server would put out of reach.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use stead_inventory::{Kind, Mount};
use stead_model::host_volume::HostVolume;
use stead_model::node_data::NodeData;
use stead_model::volume_claim::{VolumeClaim, VolumeLocality};
use stead_model::{Node, NodeId, NodeStatus};
use stead_state::State;
use stead_state::records::Record;

use crate::{Server, ServerError};

/// Node attribute with the fingerprint of the key that a client-only agent registered with. The
/// server that accepts the registration sets it.
pub const CLIENT_KEY_ATTRIBUTE: &str = "unique.stead.certificate_key";
/// Stands for the paths, which a token that may only read nodes must not learn.
const BIND_MOUNTS: &str = "(bind mounts)";

/// A part of the record of a standby copy.
#[derive(Serialize, Deserialize)]
struct Standby {
    source: NodeId,
    error: String,
    copy: serde_json::Value,
}

impl Record for Standby {
    const PREFIX: &'static str = "standby/";
}

impl Standby {
    /// Returns the node with the copy, unless the source is known to have the data too.
    fn only_holder(&self, state: &State) -> Option<NodeId> {
        let is_up = state.node(&self.source).is_some_and(|node| node.status == NodeStatus::Ready);
        let holder = self.copy["plan"]["target"].as_str().map(NodeId::from);
        holder.filter(|id| {
            // The loss of the standby itself fails the passes too.
            let is_lost = state.node(id).is_none_or(|node| node.status == NodeStatus::Down);
            !is_up || !(self.error.is_empty() || is_lost)
        })
    }
}

/// Returns the node's dynamic volumes, and the other data that its allocations write.
fn volumes(state: &State, node: &Node) -> BTreeSet<String> {
    let is_local = |key: &str| VolumeLocality::of(node, key) != Some(VolumeLocality::Shared);
    let mut recorded: Vec<HostVolume> = state.host_volumes_on(&node.id);
    recorded.retain(|volume| is_local(&volume.node_key()));
    let mut names: BTreeSet<String> = recorded.into_iter().map(|volume| volume.name).collect();
    for alloc in state.allocs_by_node_non_terminal(&node.id) {
        let Some((job, group)) = alloc.job.as_deref().zip(alloc.group()) else { continue };
        let mounts = stead_inventory::of_instance(job, group, alloc.index().unwrap_or_default());
        for mount in mounts.into_iter().filter(Mount::writes_data) {
            let is_here = node.host_volumes.contains_key(&mount.name) && is_local(&mount.name);
            if mount.is_host_path() {
                names.insert(BIND_MOUNTS.to_owned());
            } else if mount.kind == Kind::Block && is_here {
                names.insert(mount.name);
            }
        }
    }
    names
}

impl Server {
    /// Returns the nodes that have data of jobs, including that of stopped jobs.
    pub fn node_data(&self) -> Vec<NodeData> {
        let state = self.state();
        let mut claimed: BTreeMap<NodeId, BTreeSet<String>> = BTreeMap::new();
        let owners = state.jobs().filter(|job| job.parent_id.is_empty());
        for claim in owners.flat_map(|job| self.volume_claims(&job.key())) {
            if claim.volume_id.is_empty() {
                claimed.entry(claim.node_id).or_default().insert(claim.volume);
            }
        }
        for row in state.records::<Standby>("") {
            if let Some(node) = row.value.only_holder(&state) {
                claimed.entry(node).or_default().insert(format!("(standby copy {})", row.key));
            }
        }
        let mut found = Vec::new();
        for node in state.nodes() {
            let mut volumes = volumes(&state, node);
            volumes.extend(claimed.remove(&node.id).unwrap_or_default());
            if volumes.remove(VolumeClaim::MOVED) && volumes.is_empty() {
                volumes.insert(BIND_MOUNTS.to_owned());
            }
            if !volumes.is_empty() {
                let (node_id, node_name) = (node.id.clone(), node.name.clone());
                let is_down = node.status == NodeStatus::Down;
                found.push(NodeData { node_id, node_name, is_down, volumes });
            }
        }
        found
    }

    /// Fails if the node has data that can still be moved.
    pub fn check_node_removal(&self, id: &NodeId) -> Result<(), ServerError> {
        self.refuse_data(|data| data.node_id == *id && !data.is_down)
    }

    /// Fails if the agent of the server `name` is a node with data. The node may be down, because
    /// the removal of a server cannot be undone.
    pub(super) fn check_server_removal(&self, name: &str) -> Result<(), ServerError> {
        // A server that has rejoined under a new ID keeps its node.
        if self.raft().members().iter().filter(|it| it.member.name == name).count() > 1 {
            return Ok(());
        }
        let state = self.state();
        self.refuse_data(|data| {
            let node = state.node(&data.node_id).filter(|node| node.name == name);
            node.is_some_and(|node| !node.attributes.contains_key(CLIENT_KEY_ATTRIBUTE))
        })
    }

    /// A cluster from an earlier release refuses nothing, and its CLI prints a warning.
    fn refuse_data(&self, is_affected: impl Fn(&NodeData) -> bool) -> Result<(), ServerError> {
        let state = self.state();
        state.check_records::<Standby>("")?;
        state.check_records::<HostVolume>("")?;
        match self.node_data().into_iter().find(is_affected) {
            Some(data) if self.has_strict_volumes() => Err(ServerError::Conflict(format!(
                "{}; to leave them on the host, out of reach of their jobs, pass -leave-volumes",
                data.warning()
            ))),
            Some(_) | None => Ok(()),
        }
    }
}

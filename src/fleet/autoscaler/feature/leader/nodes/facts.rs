//! Reads the facts about a server's node from the state. A node belongs to the server whose name it
//! has, as its own name or as its host name.

use std::collections::BTreeSet;
use std::sync::Arc;

use http::Method;
use stead_feature::calls::read_json;
use stead_feature::{Context, Store};
use stead_http::Body;
use stead_model::node::Eligibility;
use stead_model::usage::Capacity;
use stead_model::volume_claim::VolumeLocality;
use stead_model::volume_use::NamedVolumeUser;
use stead_model::{Allocation, ClientStatus, JobType, Node, NodeStatus, ephemeral_disk};
use stead_state::State;
use stead_sys::sort::Order as _;
use stead_view::{AutoscalerServer, RaftConfiguration};

use super::{Nodes, data};
use crate::hetzner::{Group, Target};
use crate::nodes::{Candidate, NodeFacts};

impl Nodes {
    /// Returns the servers of the cluster.
    pub(super) async fn members(&self) -> Result<RaftConfiguration, String> {
        let call = self.cx.call_api(Method::GET, "operator/raft/configuration", Body::empty());
        let body = call.await.map_err(|error| error.text)?;
        read_json(body).await.map_err(|error| error.text)
    }
}

/// Returns the nodes of a server, oldest first. A server that lost its data directory has several.
pub(super) fn nodes<'a>(state: &'a State, name: &str) -> Vec<&'a Arc<Node>> {
    let has_name = |node: &&Arc<Node>| {
        node.name == name || node.attributes.get("unique.hostname").is_some_and(|it| it == name)
    };
    let mut nodes: Vec<_> = state.nodes().filter(has_name).collect();
    nodes.order_by_key(|node| node.create_index);
    nodes
}

/// Returns the ID of the server's newest node, or an empty string.
pub(super) fn node_id(state: &State, name: &str) -> String {
    nodes(state, name).last().map(|node| node.id.as_str().to_owned()).unwrap_or_default()
}

/// Describes the server's newest node, with the volumes of all its nodes.
pub(super) fn of(
    cx: &Context,
    store: &Store,
    members: &RaftConfiguration,
    name: &str,
) -> Option<NodeFacts> {
    let snapshot = store.0.state();
    let state: &State = &snapshot;
    let all = nodes(state, name);
    let node = *all.last()?;
    let allocs = || state.allocs_by_node(&node.id);
    let live = || allocs().filter(|alloc| !alloc.is_client_terminal());
    let system_allocs = live().filter(|alloc| is_system(alloc)).count();
    let (capacity, used) = (Capacity::of(node), state.node_use(&node.id));
    let share = |used: i64, total: i64| u64::try_from(used * 1000 / total.max(1)).unwrap_or(0);
    let mut volumes: BTreeSet<String> = all.iter().flat_map(|node| volumes(state, node)).collect();
    for node in &all {
        // A record that cannot be read keeps the server too.
        let moved = cx.features().and_then(|all| all.data_on(store, &node.id));
        volumes.extend(moved.unwrap_or_else(|error| vec![error.text]));
    }
    volumes.extend(data::obstacles(store, name, node));
    // A member's name ends with its region.
    let member = format!("{}.", node.name);
    Some(NodeFacts {
        create_index: node.create_index,
        is_ready: node.status == NodeStatus::Ready,
        is_down: node.status == NodeStatus::Down,
        is_eligible: node.scheduling_eligibility == Eligibility::Eligible,
        is_draining: node.drain_strategy.is_some(),
        was_drain_cancelled: node.last_drain.as_ref().is_some_and(|it| it.status == "canceled"),
        is_server: members.servers.iter().any(|peer| peer.node.starts_with(&member)),
        volumes: volumes.into_iter().collect(),
        allocs: live().count() - system_allocs,
        system_allocs,
        is_migrating: allocs().any(|alloc| is_migrating(state, alloc)),
        load: share(used.cpu, capacity.cpu) + share(used.memory, capacity.memory),
    })
}

fn is_system(alloc: &Allocation) -> bool {
    alloc.job.as_ref().is_some_and(|job| matches!(job.kind, JobType::System | JobType::Sysbatch))
}

/// Whether the replacement of `alloc` has yet to fetch its ephemeral disk.
fn is_migrating(state: &State, alloc: &Allocation) -> bool {
    alloc.group().is_some_and(|group| group.ephemeral_disk.migrate)
        && state.alloc(&alloc.next_allocation).is_some_and(|next| {
            next.client_status == ClientStatus::Pending && !ephemeral_disk::has_started(next)
        })
}

/// Returns the names of the volumes that may have data on `node` alone.
fn volumes(state: &State, node: &Node) -> Vec<String> {
    let is_local = |key: &str| VolumeLocality::of(node, key) != Some(VolumeLocality::Shared);
    let offered = node.host_volumes.iter().filter(|(key, it)| !it.read_only && is_local(key));
    let mut names: Vec<String> = offered.map(|(_, volume)| volume.name.clone()).collect();
    let recorded = state.host_volumes_on(&node.id).into_iter();
    names.extend(recorded.filter(|volume| is_local(&volume.node_key())).map(|volume| volume.name));
    // The node reports a named volume only after it has created it.
    let users = state.allocs_by_node_non_terminal(&node.id).flat_map(|it| NamedVolumeUser::of(it));
    names.extend(users.map(|user| user.name));
    names
}

/// Describes a server without an unfinished operation.
pub(super) fn row(
    state: &State,
    candidate: &Candidate,
    group: &Group,
    target: &Target,
) -> AutoscalerServer {
    let status = match &candidate.node {
        None => "unregistered",
        Some(node) if !node.is_ready => "down",
        Some(node) if node.is_draining => "draining",
        Some(node) if !node.is_eligible => "ineligible",
        Some(_) => "ready",
    };
    let kept = candidate.kept_because(group, target.selector);
    AutoscalerServer {
        name: candidate.server.name.clone(),
        node_id: node_id(state, &candidate.server.name),
        status: status.to_owned(),
        explanation: kept.map(|reason| format!("kept because {reason}")).unwrap_or_default(),
    }
}

//! Finds the node that has the data of a backup's item now. It differs from the item's node after a
//! move, and after that node was purged.
//!
//! A dynamic volume keeps its ID in a move. Other data follows the instances that mounted it when the
//! backup was taken.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use stead_model::node::NodeStatus;
use stead_model::volume_claim::VolumeClaim;
use stead_model::{Constraint, Job, JobKey, JobType, Node, NodeId, TaskGroup};
use stead_state::State;
use stead_sys::sort::Order as _;

use crate::local::uses::{self, Source};
use crate::manifest::Item;

const NODE_ID: &str = "${node.unique.id}";

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Instance {
    job: JobKey,
    group: String,
    index: u64,
}

/// The nodes of the instances that use an item, at one time.
#[derive(Debug, Clone, Default)]
pub(crate) struct Users(BTreeMap<Instance, NodeId>);

impl Users {
    pub(crate) fn of(state: &State, item: &Item) -> Self {
        let has_writer = item.jobs.iter().any(|job| !item.readers.contains(job));
        let jobs = item.jobs.iter().filter(|job| !has_writer || !item.readers.contains(job));
        let keys = jobs.map(|job| JobKey::new(job.namespace.as_str(), job.id.as_str()));
        Self(keys.flat_map(|key| instances(state, &key, item)).collect())
    }

    /// Returns whether the instances used the data of another node, so that `item` is a spare copy,
    /// as is a static volume that each node declares.
    pub(crate) fn are_elsewhere(&self, item: &Item) -> bool {
        !self.0.is_empty() && self.0.values().all(|node| node.as_str() != item.node_id)
    }
}

/// Returns the last known node of each instance of a job that may use `item`.
fn instances(state: &State, key: &JobKey, item: &Item) -> BTreeMap<Instance, NodeId> {
    let (job, mut found) = (state.job(key), BTreeMap::new());
    // A system job has data of its own on each node.
    if job.is_some_and(|job| !matches!(job.kind, JobType::Service | JobType::Batch)) {
        return found;
    }
    let mut add = |group: &str, index, node: &NodeId| {
        found.insert(Instance { job: key.clone(), group: group.to_owned(), index }, node.clone());
    };
    let mut allocs: Vec<_> = state.allocs_by_job(key).collect();
    allocs.order_by_key(|alloc| alloc.create_index);
    // Later sources take precedence. A stopped job that was moved has only its claims.
    for alloc in &allocs {
        add(&alloc.task_group, alloc.index().unwrap_or_default(), &alloc.node_id);
    }
    let mut claims = state.volume_claims(key).0.claims;
    claims.retain(|claim| !claim.released && !claim.node_id.is_empty());
    claims.order_by_key(|claim| (claim.volume == VolumeClaim::MOVED, claim.alloc_index));
    for claim in &claims {
        add(&claim.group, claim.instance, &claim.node_id);
    }
    for alloc in allocs.iter().filter(|alloc| !alloc.is_terminal()) {
        add(&alloc.task_group, alloc.index().unwrap_or_default(), &alloc.node_id);
    }
    // No definition shows the mounts of dumps, image volumes and project files.
    let is_user = |instance: &Instance| job.is_some_and(|job| mounts(job, instance, item));
    if found.keys().any(is_user) {
        found.retain(|instance, _| is_user(instance));
    }
    found
}

/// Returns whether the bind mounts of `group` may have their data on `node`. A node that all
/// instances have left has only an outdated copy.
pub(crate) fn may_have_binds(state: &State, job: &Job, group: &TaskGroup, node: &Node) -> bool {
    if let Some(tied) = tied_node(job).filter(|id| state.nodes().any(|it| it.id.as_str() == *id)) {
        return tied == node.id.as_str();
    }
    let key = job.key();
    let mut known = instances(state, &key, &Item::default());
    known.retain(|instance, _| instance.group == group.name);
    let is_here = known.values().any(|id| *id == node.id);
    let claims = state.volume_claims(&key).0.claims;
    let was_moved = claims.iter().any(|it| it.volume == VolumeClaim::MOVED && !it.released);
    // The allocations of a stopped job are garbage-collected, so it may have run anywhere.
    let has_allocs = state.allocs_by_job(&key).next().is_some();
    let count = usize::try_from(group.count).unwrap_or_default().max(1);
    if (has_allocs || was_moved) && known.len() >= count {
        return is_here;
    }
    is_here || !has_allocs || state.allocs_by_job(&key).any(|alloc| alloc.node_id == node.id)
}

/// Returns whether a backup that misses `node` may lack data of `job`. The allocations that a move
/// or a failover has left there do not count.
pub(crate) fn depends_on(state: &State, job: &Job, node: &NodeId) -> bool {
    let key = job.key();
    let left: Vec<_> = state
        .allocs_by_job(&key)
        .filter(|it| it.node_id == *node && it.next_allocation.is_empty())
        .collect();
    if left.iter().any(|alloc| !alloc.is_terminal()) {
        return true;
    }
    let mut known = instances(state, &key, &Item::default());
    known.retain(|instance, _| {
        let count = job.group(&instance.group).and_then(|it| u64::try_from(it.count).ok());
        count.is_some_and(|count| instance.index < count.max(1))
    });
    tied_node(job) == Some(node.as_str())
        || known.values().any(|id| id == node)
        || (known.is_empty() && !left.is_empty())
}

fn mounts(job: &Job, instance: &Instance, item: &Item) -> bool {
    let declared = job.group(&instance.group).map(|it| uses::declared(job, it, instance.index));
    declared.unwrap_or_default().iter().any(|used| match &used.source {
        Source::Block(name) | Source::Named(name) => Path::new(&item.name).starts_with(name),
        Source::Path(path) => Path::new(&item.host_path).starts_with(path),
        Source::Unsupported { .. } => false,
    })
}

pub(crate) fn is_alive(node: &Node) -> bool {
    matches!(node.status, NodeStatus::Ready | NodeStatus::Initializing)
}

/// Returns a node. One that was installed again has its name but a new ID.
pub(crate) fn find_node(state: &State, id: &str, name: &str) -> Option<Arc<Node>> {
    let candidates = state.nodes().filter(|node| node.id.as_str() == id || node.name == name);
    candidates.max_by_key(|node| (is_alive(node), node.id.as_str() == id)).cloned()
}

/// Returns the node with the data of `item`, which had the users `then`. Returns `None` if that node
/// is gone, or if several nodes may have the data.
pub(crate) fn locate(state: &State, item: &Item, then: &Users) -> Option<Arc<Node>> {
    let by_id = |id: &NodeId| find_node(state, id.as_str(), &state.node(id)?.name);
    let volume =
        item.definition["ID"].as_str().and_then(|id| state.host_volume(&item.namespace, id));
    if let Some(node) = volume.and_then(|volume| by_id(&volume.node_id)) {
        return Some(node);
    }
    let origin = find_node(state, &item.node_id, &item.node_name);
    if then.are_elsewhere(item) {
        return origin;
    }
    let mut now = Users::of(state, item).0;
    let was_here = |it: &Instance| then.0.get(it).map(|node| node.as_str() == item.node_id);
    // If none of the instances remains, their group may have been renamed.
    let wanted = now.keys().any(|it| was_here(it) == Some(true)).then_some(true);
    now.retain(|instance, _| was_here(instance) == wanted);
    let nodes: BTreeSet<&NodeId> = now.values().collect();
    if nodes.is_empty() || nodes.iter().any(|node| node.as_str() == item.node_id) {
        return origin;
    }
    nodes.first().filter(|_| nodes.len() == 1).and_then(|id| by_id(id))
}

/// Returns the nodes to which claims still tie the instances of `job` that use `item`, although
/// those nodes were purged, or installed again as `to`.
pub(crate) fn lost_claims(state: &State, job: &JobKey, item: &Item, to: &Node) -> BTreeSet<NodeId> {
    let users = instances(state, job, item);
    let is_lost = |claim: &VolumeClaim| {
        let node = state.node(&claim.node_id);
        claim.node_id != to.id
            && node.is_none_or(|node| node.name == to.name)
            && claim.is_binding(None, |id| state.host_volume(&job.namespace, id).is_some())
            && users.values().any(|node| *node == claim.node_id)
    };
    let claims = state.volume_claims(job).0.claims.into_iter();
    // An item that stays on its node says nothing about the other instances.
    claims.filter(|it| item.node_id != to.id.as_str() && is_lost(it)).map(|it| it.node_id).collect()
}

fn is_equality(constraint: &Constraint) -> bool {
    matches!(constraint.operator.as_str(), "" | "=" | "==" | "is")
}

/// Returns the ID of the node to which a whole job is tied, as a Compose project is.
pub(crate) fn tied_node(job: &Job) -> Option<&str> {
    let found = job.constraints.iter().find(|it| is_equality(it) && it.left == NODE_ID);
    found.map(|constraint| constraint.right.as_str())
}

/// Changes the constraints that require the node `from` to require `to`. Returns whether one changed.
pub(crate) fn retarget(job: &mut Job, from: &Node, to: &Node) -> bool {
    let value = |node: &Node, attribute: &str| match attribute {
        NODE_ID => Some(node.id.to_string()),
        "${node.unique.name}" => Some(node.name.clone()),
        "${attr.unique.hostname}" => node.attributes.get("unique.hostname").cloned(),
        _ => None,
    };
    let of_groups = job.task_groups.iter_mut().flat_map(|group| {
        let of_tasks = group.tasks.iter_mut().flat_map(|task| &mut task.constraints);
        group.constraints.iter_mut().chain(of_tasks)
    });
    let mut has_changed = false;
    for constraint in job.constraints.iter_mut().chain(of_groups).filter(|it| is_equality(it)) {
        if value(from, &constraint.left).as_ref() == Some(&constraint.right)
            && let Some(new) = value(to, &constraint.left).filter(|new| *new != constraint.right)
        {
            (constraint.right, has_changed) = (new, true);
        }
    }
    has_changed
}

//! Keeps an instance that writes a bind mount with its node while that is down. Internal, with no
//! stable API.
//!
//! Another node would start it on an empty directory, or not at all. A new version of the job, a
//! drain and the removal of the node end the wait.
//!
//! Pure: no I/O, clock or randomness.

use std::path::Path;

use stead_inventory::{Kind, Mount};
use stead_model::bind_mount::SHARED_PATHS_ATTRIBUTE;
use stead_model::node::{Eligibility, NodeStatus};
use stead_model::{Allocation, ClientStatus, Job, Node, standby};

use super::input::Input;
use super::reconcile::reason;
use super::volume_claims::RequiredNode;

/// Whether `alloc` was lost with `node`, and only that has the data for its replacement.
pub fn awaits(job: &Job, alloc: &Allocation, node: &Node) -> bool {
    let is_lost =
        alloc.client_status == ClientStatus::Lost || alloc.desired_description == reason::LOST;
    is_lost && alloc.next_allocation.is_empty() && needs(job, alloc, node)
}

fn needs(job: &Job, alloc: &Allocation, node: &Node) -> bool {
    let shared = node.attributes.get(SHARED_PATHS_ATTRIBUTE);
    let Some((shared, group)) = shared.zip(job.group(&alloc.task_group)) else { return false };
    let is_local = |path: &str| shared.split(':').all(|it| Path::new(it) != Path::new(path));
    let is_same_job = |it: &Job| (it.create_index, it.version) == (job.create_index, job.version);
    !job.stop
        && alloc.job.as_deref().is_some_and(is_same_job)
        && !standby::is_automatic(job)
        && node.scheduling_eligibility == Eligibility::Eligible
        && stead_inventory::of_instance(job, group, alloc.index().unwrap_or_default()).iter().any(
            |it| {
                it.kind == Kind::Path
                    && it.writes
                    && !it.looks_like_settings()
                    && is_local(&it.name)
            },
        )
}

/// Returns the node for which the allocation `name` waits.
pub(crate) fn required_node(input: &Input<'_>, job: &Job, name: &str) -> Option<RequiredNode> {
    // Most jobs have no bind mount, and the search below is linear.
    let has_binds = |it: &Mount<'_>| it.kind == Kind::Path && it.writes;
    let mut groups = job.task_groups.iter().filter(|_| !input.allocs.is_empty());
    groups.find(|it| stead_inventory::of_instance(job, it, 0).iter().any(has_binds))?;
    let last = input.allocs.iter().filter(|it| it.name == name).max_by_key(|it| it.create_index)?;
    let mut there = input.allocs.iter().filter(|it| it.name == name && it.node_id == last.node_id);
    there.find(|it| it.task_states.values().any(|task| !task.started_at.is_never()))?;
    let node = input.lookup.node(&last.node_id)?;
    // The plan that is being built marks it as lost.
    let is_being_lost =
        !last.is_terminal() && node.status == NodeStatus::Down && needs(job, last, &node);
    // A host that was installed again has a new node with the old name.
    let is_replaced = || input.nodes.iter().any(|it| it.name == node.name && it.id != node.id);
    ((is_being_lost || awaits(job, last, &node)) && !is_replaced()).then(|| RequiredNode {
        node: node.id.clone(),
        reason: format!("its bind mounts are on {} ({})", node.name, node.id.short()),
    })
}

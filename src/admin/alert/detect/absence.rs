//! Finds the apps that wait for an absent node. The node's alert covers them.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use stead_model::node::NodeStatus;
use stead_model::{Allocation, ClientStatus, JobKey, JobType, Node, standby};
use stead_state::State;

/// Number of apps that an alert names.
const MAX_NAMED: usize = 15;

pub(super) fn is_absent(state: &State, node: &Node) -> bool {
    // A host that was installed again has a new node with the old name.
    matches!(node.status, NodeStatus::Down | NodeStatus::Disconnected)
        && !state.nodes().any(|it| it.name == node.name && it.status == NodeStatus::Ready)
}

fn jobs_on(state: &State, node: &Node) -> BTreeSet<JobKey> {
    let waits = |alloc: &&Allocation| {
        (alloc.client_status == ClientStatus::Lost || !alloc.is_terminal())
            && alloc.next_allocation.is_empty()
            && state.job(&alloc.job_key()).is_some_and(|job| {
                !job.stop && matches!(job.kind, JobType::Service | JobType::Batch)
            })
            && !state
                .allocs_by_job_non_terminal(&alloc.job_key())
                .any(|it| it.name == alloc.name && it.node_id != node.id)
    };
    state.allocs_by_node(&node.id).map(|it| &**it).filter(waits).map(Allocation::job_key).collect()
}

/// Returns the jobs that wait for any absent node.
pub(super) fn waiting(state: &State) -> BTreeSet<JobKey> {
    state.nodes().filter(|it| is_absent(state, it)).flat_map(|it| jobs_on(state, it)).collect()
}

/// Returns a line that names the apps of the nodes called `name`, or nothing.
pub(super) fn describe(state: &State, name: &str) -> String {
    let all = state.nodes().filter(|it| it.name == name).flat_map(|it| jobs_on(state, it));
    let all: Vec<JobKey> = all.collect();
    let has_standby =
        all.iter().filter_map(|it| state.job(it)).any(|it| standby::Settings::of(it).is_some());
    let advice =
        if has_standby { " `stead job failover` starts those with a standby copy." } else { "" };
    let names: BTreeSet<String> = all.iter().map(|it| it.id.to_string()).collect();
    let mut listed: Vec<String> = names.iter().take(MAX_NAMED).cloned().collect();
    listed.extend((names.len() > MAX_NAMED).then(|| format!("{} more", names.len() - MAX_NAMED)));
    if listed.is_empty() {
        String::new()
    } else {
        format!("Its apps: {}.{advice}\n", listed.join(", "))
    }
}

//! Explains a placement failure in which no node was evaluated at all. Nodes in another pool or
//! datacenter, and unavailable ones, never reach the constraints that record reasons.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::sync::Arc;

use stead_model::{Node, NodeStatus};

use super::input::{NodeSet, in_datacenters, is_in_pool};
use super::outcome::Outcome;

/// Counts `nodes` by the reason that excludes them. Only the nodes that come closest are counted:
/// if the job's own nodes are down, those of other pools are not the cause.
pub(crate) fn reasons(
    nodes: &[&Arc<Node>],
    pool: &str,
    datacenters: &[String],
) -> BTreeMap<String, i64> {
    let mismatches = |node: &Node| {
        if is_in_pool(node, pool) { u8::from(!in_datacenters(node, datacenters)) } else { 2 }
    };
    let closest = nodes.iter().map(|node| mismatches(node)).min();
    let mut counts = BTreeMap::new();
    for node in nodes.iter().filter(|node| Some(mismatches(node)) == closest) {
        let reason = match mismatches(node) {
            0 => format!("node unavailable: {}", availability(node)),
            1 => format!(
                "wrong datacenter: node is in {}, job allows {}",
                node.datacenter,
                datacenters.join(" or ")
            ),
            _ => format!("wrong node pool: node is in {}, job requires {pool}", node.node_pool),
        };
        *counts.entry(reason).or_default() += 1;
    }
    counts
}

fn availability(node: &Node) -> &'static str {
    match node.status {
        NodeStatus::Ready if node.drain_strategy.is_some() => "draining",
        NodeStatus::Ready => "ineligible",
        NodeStatus::Initializing => "initializing",
        NodeStatus::Disconnected => "disconnected",
        NodeStatus::Down => "down",
    }
}

/// Adds the reasons to the failures of `outcome`, if `nodes` is empty.
pub(crate) fn explain(nodes: &NodeSet, outcome: &mut Outcome) {
    let blocked = outcome.blocked.iter_mut().flat_map(|eval| eval.failed_tg_allocs.values_mut());
    for metrics in outcome.failed.values_mut().chain(blocked) {
        metrics.constraint_filtered.extend(nodes.unmatched().clone());
    }
}

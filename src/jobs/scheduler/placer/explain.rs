//! Records in the placement metrics why nodes were rejected. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use stead_model::reason::Exhaustion;
use stead_model::usage::ExhaustedDimension;
use stead_model::{AllocId, AllocMetric, Node};

use crate::device::Shortage;
use crate::input::Lookup;

fn add(counts: &mut BTreeMap<String, i64>, key: &str) {
    match counts.get_mut(key) {
        Some(count) => *count += 1,
        None => drop(counts.insert(key.to_owned(), 1)),
    }
}

/// Records that a constraint filtered the node.
pub(super) fn record_filtered(metrics: &mut AllocMetric, node: &Node, reason: &str) {
    metrics.nodes_filtered += 1;
    if !node.node_class.is_empty() {
        add(&mut metrics.class_filtered, &node.node_class);
    }
    add(&mut metrics.constraint_filtered, reason);
}

/// Records that the node is exhausted. A port conflict names the job that holds the port.
pub(super) fn record_exhausted(
    metrics: &mut AllocMetric,
    node: &Node,
    shortage: &ExhaustedDimension,
    lookup: &dyn Lookup,
) {
    record_shortage(metrics, node, &shortage.to_string(), shortage.holder(), lookup);
}

/// Records that the node's devices are unhealthy or in use, with a job that uses them.
pub(super) fn record_device_shortage(
    metrics: &mut AllocMetric,
    node: &Node,
    shortage: &Shortage,
    lookup: &dyn Lookup,
) {
    let is_stopping = |id: &&AllocId| lookup.alloc(id).is_some_and(|one| one.is_server_terminal());
    let holder = shortage.holders.iter().find(is_stopping).or_else(|| shortage.holders.first());
    record_shortage(metrics, node, &shortage.dimension, holder, lookup);
}

fn record_shortage(
    metrics: &mut AllocMetric,
    node: &Node,
    shortage: &str,
    holder: Option<&AllocId>,
    lookup: &dyn Lookup,
) {
    metrics.nodes_exhausted += 1;
    if !node.node_class.is_empty() {
        add(&mut metrics.class_exhausted, &node.node_class);
    }
    let holder = holder.and_then(|id| lookup.alloc(id));
    match holder {
        Some(alloc) => {
            let dimension = if alloc.is_server_terminal() {
                Exhaustion::held_by_stopping(shortage, &alloc.job_id)
            } else {
                Exhaustion::held(shortage, &alloc.job_id)
            };
            add(&mut metrics.dimension_exhausted, &dimension);
        }
        None => add(&mut metrics.dimension_exhausted, shortage),
    }
}

//! Records in the placement metrics why nodes were rejected. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use stead_model::usage::ExhaustedDimension;
use stead_model::{AllocMetric, Node};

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

/// Appended when the port's holder is already stopping. The CLI matches this text and keeps
/// waiting, so it must not change.
const HOLDER_STOPPING_SUFFIX: &str = ", which is ending";

/// Records that the node is exhausted. A port conflict names the job that holds the port.
pub(super) fn record_exhausted(
    metrics: &mut AllocMetric,
    node: &Node,
    shortage: &ExhaustedDimension,
    lookup: &dyn Lookup,
) {
    metrics.nodes_exhausted += 1;
    if !node.node_class.is_empty() {
        add(&mut metrics.class_exhausted, &node.node_class);
    }
    let holder = shortage.holder().and_then(|id| lookup.alloc(id));
    match holder {
        Some(alloc) => {
            let (prefix, suffix) = if alloc.is_server_terminal() {
                ("an allocation of ", HOLDER_STOPPING_SUFFIX)
            } else {
                ("", "")
            };
            let dimension = format!("{shortage} (held by {prefix}job `{}`{suffix})", alloc.job_id);
            add(&mut metrics.dimension_exhausted, &dimension);
        }
        None => add(&mut metrics.dimension_exhausted, &shortage.to_string()),
    }
}

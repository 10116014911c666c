//! Scheduler metrics that explain a placement or a placement failure.
//! Pure: no I/O, clock or randomness.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::go_json;
use super::id::NodeId;
use super::resources::Resources;
use super::time::Nanos;

/// Metrics collected while placing one allocation.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AllocMetric {
    /// Number of nodes evaluated.
    pub nodes_evaluated: i64,
    /// Number of nodes excluded by a constraint.
    pub nodes_filtered: i64,
    /// Number of nodes in the pool.
    pub nodes_in_pool: i64,
    /// Name of the node pool.
    pub node_pool: String,
    /// Ready nodes by datacenter.
    #[serde(with = "go_json")]
    pub nodes_available: BTreeMap<String, i64>,
    /// Excluded nodes by class.
    #[serde(with = "go_json")]
    pub class_filtered: BTreeMap<String, i64>,
    /// Excluded nodes by constraint.
    #[serde(with = "go_json")]
    pub constraint_filtered: BTreeMap<String, i64>,
    /// Number of nodes without enough capacity.
    pub nodes_exhausted: i64,
    /// Exhausted nodes by class.
    #[serde(with = "go_json")]
    pub class_exhausted: BTreeMap<String, i64>,
    /// Exhausted nodes by dimension, such as `memory`, `cpu` or
    /// `network: reserved port collision http=80`.
    #[serde(with = "go_json")]
    pub dimension_exhausted: BTreeMap<String, i64>,
    /// Nomad Enterprise only.
    #[serde(with = "go_json")]
    pub quota_exhausted: Vec<String>,
    /// Missing resources by task.
    #[serde(with = "go_json")]
    pub resources_exhausted: BTreeMap<String, Resources>,
    /// Deprecated, always null.
    #[serde(with = "go_json")]
    pub scores: BTreeMap<String, f64>,
    /// The five best nodes and their scores.
    #[serde(with = "go_json")]
    pub score_meta_data: Vec<NodeScore>,
    /// Duration of the placement.
    pub allocation_time: Nanos,
    /// Further placements of the group that failed for the same reason.
    pub coalesced_failures: i64,
}

/// A node's score and its components.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeScore {
    /// The node.
    #[serde(rename = "NodeID")]
    pub node_id: NodeId,
    /// Scores by scorer name. The few distinct names are static, which avoids copies.
    #[serde(with = "go_json")]
    pub scores: BTreeMap<Cow<'static, str>, f64>,
    /// Mean of the scores.
    pub norm_score: f64,
}

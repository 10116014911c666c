//! The things that a policy scales: a group of a job, or cloud servers.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use stead_model::{JobKey, Node, Timestamp};

use crate::settings::Plugin;

/// nomad-autoscaler's name for the class of nodes that have none.
const DEFAULT_CLASS: &str = "autoscaler-default-pool";

/// The target of a policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    Group(GroupTarget),
    Nodes(NodeTarget),
}

/// A task group, whose count is scaled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupTarget {
    pub job: JobKey,
    pub group: String,
}

/// Cloud servers that run clients. Only a policy file can have this target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeTarget {
    /// The attributes of the policy's `target` block, without `dry-run`.
    pub config: BTreeMap<String, String>,
    /// The agent's `target` block with the same label. Without one, its `config` is empty.
    pub plugin: Plugin,
    /// The nodes that `config` selects.
    pub pool: Pool,
}

/// A selection of nodes. A node must match every part that is set.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Pool {
    /// Empty for the nodes without a class.
    pub node_class: Option<String>,
    pub node_pool: Option<String>,
    pub datacenter: Option<String>,
}

impl Pool {
    /// Reads the keys `node_class`, `node_pool` and `datacenter`.
    pub fn from_config(config: &BTreeMap<String, String>) -> Self {
        let class =
            |class: &String| if class == DEFAULT_CLASS { String::new() } else { class.clone() };
        Self {
            node_class: config.get("node_class").map(class),
            node_pool: config.get("node_pool").cloned(),
            datacenter: config.get("datacenter").cloned(),
        }
    }

    pub fn contains(&self, node: &Node) -> bool {
        let allows =
            |part: &Option<String>, value: &str| part.as_ref().is_none_or(|it| it == value);
        allows(&self.node_class, &node.node_class)
            && allows(&self.node_pool, &node.node_pool)
            && allows(&self.datacenter, &node.datacenter)
    }
}

/// The state of a target at the start of an evaluation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TargetStatus {
    /// The count that `min`, `max` and the strategies refer to.
    pub count: i64,
    /// The reason why the target cannot be scaled now, such as a running deployment.
    pub busy: Option<String>,
    /// Time of the latest change of the count, or zero. It starts a cooldown, even if the policy
    /// did not cause it.
    pub changed_at: Timestamp,
}

//! The data of jobs that only one node has. Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::id::NodeId;

/// Maximum number of volumes that a message names.
const MAX_NAMED: usize = 10;

/// An element of the response of `/v1/nodes/data`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeData {
    /// The node's ID.
    #[serde(rename = "NodeID")]
    pub node_id: NodeId,
    /// The node's name.
    pub node_name: String,
    /// Whether the node is down, so that its data cannot be moved.
    pub is_down: bool,
    /// The names of its volumes. Bind mounts have one entry together.
    pub volumes: BTreeSet<String>,
}

impl NodeData {
    /// Names the node and its volumes.
    pub fn summary(&self) -> String {
        let named: Vec<String> =
            self.volumes.iter().take(MAX_NAMED).map(|it| it.escape_debug().to_string()).collect();
        let rest = match self.volumes.len() - named.len() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        format!("node {:?} has volumes: {}{rest}", self.node_name, named.join(", "))
    }

    /// Describes how to keep the data without the node.
    pub fn remedy(&self) -> String {
        format!(
            "while its agent runs, move them with `stead node drain -enable -move-volumes {}`; if \
             the host is lost, use `stead job failover` or `stead backup restore`",
            self.node_id.short()
        )
    }

    /// Returns the summary with the remedy as a hint.
    pub fn warning(&self) -> String {
        format!("{}; hint: {}", self.summary(), self.remedy())
    }
}

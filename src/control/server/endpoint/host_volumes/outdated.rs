//! Marks the copies of volumes that a failover has left on a node.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use stead_model::NodeId;
use stead_state::State;
use stead_state::records::Record;

/// Volumes whose records a node must not take over, even while their current node is down. The key
/// is the ID of the failover.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct OutdatedVolumes {
    /// The node with the outdated copies.
    pub node: NodeId,
    /// IDs of the volumes.
    pub volumes: BTreeSet<String>,
}

impl Record for OutdatedVolumes {
    const PREFIX: &'static str = "outdated_volumes/";
}

impl OutdatedVolumes {
    /// Returns whether the copy of `volume` on `node` is outdated.
    pub fn contains(state: &State, node: &NodeId, volume: &str) -> bool {
        state
            .records::<Self>("")
            .any(|it| it.value.node == *node && it.value.volumes.contains(volume))
    }
}

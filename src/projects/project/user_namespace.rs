//! The cluster's default for the user namespaces of new projects, and a node's support for them.
//! A token that deploys projects needs no permission to read nodes.

use stead_compose::record::UserNamespaces;
use stead_model::Node;
use stead_model::user_namespace::{NODE_ATTRIBUTE, REASON_ATTRIBUTE, is_supported_by};
use stead_state::State;

/// Attribute of a node whose data directory is newer than version 0.2.0. The oldest node decides, so
/// that a node that joins does not change the default.
pub const DEFAULT_ATTRIBUTE: &str = "stead.user_namespaces.default";

pub(crate) fn support(state: &State, node_id: &str) -> UserNamespaces {
    let oldest = state.nodes().min_by_key(|node| node.create_index);
    let own = state.nodes().find(|node| node.id.as_str() == node_id);
    UserNamespaces {
        is_default: oldest.is_some_and(|node| node.attributes.contains_key(DEFAULT_ATTRIBUTE)),
        obstacle: own.filter(|node| !is_supported_by(node)).map(|node| obstacle(node)),
    }
}

fn obstacle(node: &Node) -> String {
    if !node.attributes.contains_key(NODE_ATTRIBUTE) {
        return "the node has an older version of stead".to_owned();
    }
    let reason = node.attributes.get(REASON_ATTRIBUTE).map(|reason| format!(": {reason}"));
    format!("the node cannot create one{}", reason.unwrap_or_default())
}

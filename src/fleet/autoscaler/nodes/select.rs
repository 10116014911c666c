//! Chooses how many servers to create, and which to delete. Pure: no I/O, clock or randomness.

use stead_sys::sort::Order as _;

use super::NodeFacts;
use crate::hetzner::{Group, Server};

/// Maximum number of servers that one decision creates or deletes.
const MAX_STEP: usize = 25;

/// The values of `node_selector_strategy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Selector {
    LeastBusy,
    Empty,
    EmptyIgnoreSystem,
    NewestCreateIndex,
    OldestCreateIndex,
}

impl Selector {
    pub(crate) const EXPECTED: &str = "`least_busy`, `empty`, `empty_ignore_system`, \
        `newest_create_index` or `oldest_create_index`";

    pub(crate) fn parse(text: &str) -> Option<Self> {
        Some(match text {
            "least_busy" => Self::LeastBusy,
            "empty" => Self::Empty,
            "empty_ignore_system" => Self::EmptyIgnoreSystem,
            "newest_create_index" => Self::NewestCreateIndex,
            "oldest_create_index" => Self::OldestCreateIndex,
            _ => return None,
        })
    }

    fn admits(self, node: &NodeFacts) -> bool {
        match self {
            Self::Empty => node.allocs + node.system_allocs == 0,
            Self::EmptyIgnoreSystem => node.allocs == 0,
            Self::LeastBusy | Self::NewestCreateIndex | Self::OldestCreateIndex => true,
        }
    }

    /// The node with the lowest rank is deleted first. Nodes that are down precede all others.
    fn rank(self, node: &NodeFacts) -> (bool, u64, u64) {
        let newest_first = u64::MAX - node.create_index;
        match self {
            Self::LeastBusy => (!node.is_down, node.load, newest_first),
            Self::OldestCreateIndex => (!node.is_down, 0, node.create_index),
            Self::NewestCreateIndex | Self::Empty | Self::EmptyIgnoreSystem => {
                (!node.is_down, 0, newest_first)
            }
        }
    }
}

/// A server of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    pub server: Server,
    /// The node that has the server's name.
    pub node: Option<NodeFacts>,
}

/// Returns the number of servers to add to the `existing` ones.
pub fn servers_to_create(existing: usize, desired: usize, max: usize) -> usize {
    desired.min(max).saturating_sub(existing).min(MAX_STEP)
}

/// Returns the reason why a server must not be deleted. Every deletion passes this check.
pub fn obstacle(group: &Group, server: &Server, node: Option<&NodeFacts>) -> Option<String> {
    if !group.owns(server) {
        Some("this autoscaler did not create it".to_owned())
    } else if let Some(id) = server.volumes.first() {
        Some(format!("the Hetzner volume {id} is attached"))
    } else if server.protection.delete {
        Some("it has delete protection".to_owned())
    } else {
        node?.obstacle()
    }
}

impl Candidate {
    /// Returns the reason why scaling in skips this server.
    pub fn kept_because(&self, group: &Group, selector: Selector) -> Option<String> {
        let reason = match &self.node {
            // Its volumes are unknown.
            None => Some("it has no node in the cluster"),
            Some(node) if node.is_draining || !node.is_eligible => {
                Some("its node is draining or ineligible")
            }
            Some(node) if !selector.admits(node) => Some("its node is not empty"),
            Some(_) => None,
        };
        obstacle(group, &self.server, self.node.as_ref()).or_else(|| reason.map(str::to_owned))
    }
}

/// Returns the servers to delete so that `desired` remain, or fewer if the others must be kept.
pub fn select<'a>(
    group: &Group,
    selector: Selector,
    candidates: &'a [Candidate],
    desired: usize,
) -> Vec<&'a Candidate> {
    let mut chosen: Vec<&Candidate> =
        candidates.iter().filter(|it| it.kept_because(group, selector).is_none()).collect();
    chosen.order_by_key(|it| it.node.as_ref().map(|node| selector.rank(node)));
    chosen.truncate(candidates.len().saturating_sub(desired).min(MAX_STEP));
    chosen
}

//! Assigns each node a bridge subnet that no other node has. Runs on the leader, as a part of node
//! registration.
//!
//! The assignment is an attribute of the stored node, so it is replicated, and is released when
//! the node is purged. `stead_client::bridge_subnet` is the node's side.

use std::net::Ipv4Addr;

use stead_client::bridge_subnet::{ACTIVE, ASSIGNED, Assignment, FIXED, OCCUPIED};
use stead_model::Node;
use stead_network::ipam::Subnet4;
use stead_server::{NodeLease, Server, ServerError};
use stead_state::Table;
use tokio::sync::Mutex;

/// First subnet and length of each run of /20 subnets, in the order of assignment. The gap after
/// the default subnet is that of `-dev` agents.
const POOL: [(Ipv4Addr, u32); 3] = [
    (Ipv4Addr::new(172, 26, 64, 0), 1),
    (Ipv4Addr::new(172, 26, 96, 0), 90),
    (Ipv4Addr::new(10, 192, 0, 0), 1024),
];

/// Held from choosing a new subnet until it is committed.
static ASSIGNING: Mutex<()> = Mutex::const_new(());

/// Registers `node` with its subnet. A node that reports no bridge gets none.
pub async fn register(
    server: &Server,
    mut node: Node,
) -> Result<(NodeLease, Option<Assignment>), ServerError> {
    super::removal::check_node(&server.state(), &node.id)?;
    let known = server.state().node(&node.id).cloned();
    super::takeover::admit(known.as_deref(), &mut node).map_err(ServerError::Invalid)?;
    let decide = |node: &Node| {
        let state = server.state();
        let mut nodes: Vec<&Node> = state.nodes().map(|one| &**one).collect();
        let stored = state.node(&node.id).and_then(|stored| attribute(stored, ASSIGNED));
        // Each node registers again at the cluster's first job and at the restore of another
        // cluster's snapshot, so the displaced one moves before it has tasks.
        if state.table_index(Table::Jobs) == 0 || stored == attribute(node, ASSIGNED) {
            nodes.retain(|other| !displaces(node, other));
        }
        (assign(node, &nodes), stored)
    };
    if attribute(&node, ASSIGNED).is_none() {
        return Ok((server.register_node(node).await?, None));
    }
    let (mut assignment, stored) = decide(&node);
    let is_new = assignment.as_ref().map(|assignment| assignment.subnet) != stored;
    let _guard = if is_new { Some(ASSIGNING.lock().await) } else { None };
    if is_new {
        assignment = decide(&node).0;
    }
    if let Some(Assignment { subnet, .. }) = &assignment {
        node.attributes.insert(ASSIGNED.to_owned(), subnet.to_string());
    }
    Ok((server.register_node(node).await?, assignment))
}

/// Whether both have reserved the same subnet, and only `other` can still change it.
fn displaces(node: &Node, other: &Node) -> bool {
    node.id != other.id
        && node.attributes.contains_key(OCCUPIED)
        && node.attributes.get(ASSIGNED) == other.attributes.get(ASSIGNED)
        && [OCCUPIED, FIXED].iter().all(|name| !other.attributes.contains_key(*name))
}

fn attribute(node: &Node, name: &str) -> Option<Subnet4> {
    node.attributes.get(name)?.parse().ok()
}

/// Returns the subnet that the node's bridge has.
pub fn active(node: &Node) -> Option<Subnet4> {
    attribute(node, ACTIVE)
}

fn overlap(one: Subnet4, other: Subnet4) -> bool {
    one.overlaps(other.network(), other.prefix())
}

fn pool() -> impl Iterator<Item = Subnet4> {
    let run = |(first, count): (Ipv4Addr, u32)| {
        (0..count).map(move |at| Ipv4Addr::from_bits(first.to_bits() + (at << 12)))
    };
    POOL.into_iter().flat_map(run).filter_map(|network| format!("{network}/20").parse().ok())
}

/// Chooses the subnet of `node`: the one that it prefers, else its previous one, else the first
/// free one. A fixed subnet is kept even if it overlaps, and so is any if the pool is exhausted.
fn assign(node: &Node, nodes: &[&Node]) -> Option<Assignment> {
    let preferred = attribute(node, ASSIGNED)?;
    let stored = nodes.iter().find(|one| one.id == node.id);
    let others = || nodes.iter().copied().filter(|one| one.id != node.id);
    let reserved: Vec<(Subnet4, &Node)> =
        others().filter_map(|one| Some((attribute(one, ASSIGNED)?, one))).collect();
    let holder =
        |subnet| reserved.iter().find(|(own, _)| overlap(*own, subnet)).map(|(_, one)| one);
    // A node of 0.1.0 reports no subnet, and most likely has the default one.
    let in_use: Vec<Subnet4> =
        others().map(|one| attribute(one, ACTIVE).unwrap_or(Subnet4::DEFAULT)).collect();
    let is_unused =
        |subnet| holder(subnet).is_none() && !in_use.iter().any(|own| overlap(*own, subnet));
    // A known node may already have tasks in the subnet, so only a reservation displaces it.
    let may_keep = |subnet: &Subnet4| {
        if stored.is_some() { holder(*subnet).is_none() } else { is_unused(*subnet) }
    };
    let is_host_network = |subnet: Subnet4| {
        let networks = others().chain([node]).flat_map(|one| &one.node_resources.node_networks);
        let mut addresses = networks.flat_map(|network| &network.addresses);
        addresses.any(|one| one.address.parse().is_ok_and(|ip| subnet.overlaps(ip, 32)))
    };
    let previous = stored.and_then(|stored| attribute(stored, ASSIGNED));
    let subnet = if node.attributes.contains_key(FIXED) {
        preferred
    } else {
        let kept = [preferred].into_iter().chain(previous).find(may_keep);
        let first_free = || pool().find(|subnet| is_unused(*subnet) && !is_host_network(*subnet));
        kept.or_else(first_free).unwrap_or(preferred)
    };
    Some(Assignment { subnet, shared_with: holder(subnet).map(|other| other.name.clone()) })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const DEFAULT: &str = "172.26.64.0/20";

    fn node(name: &str, subnet: &str) -> Node {
        let attributes = [ACTIVE, ASSIGNED].map(|name| (name.to_owned(), subnet.to_owned())).into();
        Node { id: name.into(), name: name.to_owned(), attributes, ..Node::default() }
    }

    fn fixed(name: &str, subnet: &str) -> Node {
        let mut node = node(name, subnet);
        node.attributes.insert(FIXED.to_owned(), "true".to_owned());
        node
    }

    fn assigned(node: &Node, nodes: &[&Node]) -> String {
        assign(node, nodes).unwrap().subnet.to_string()
    }

    #[test]
    fn first_node_has_the_default_and_others_avoid_reserved_subnets() {
        let (first, second) = (node("a", DEFAULT), node("b", DEFAULT));
        assert_eq!(assigned(&first, &[]), DEFAULT);
        assert_eq!(assigned(&first, &[&first]), DEFAULT);
        assert_eq!(assigned(&second, &[&first]), "172.26.96.0/20");
        assert_eq!(assigned(&second, &[&fixed("c", "172.26.0.0/16")]), "172.27.0.0/20");
        // The node crashed before it stored its assignment.
        assert_eq!(assigned(&second, &[&first, &node("b", "172.28.0.0/20")]), "172.28.0.0/20");
    }

    #[test]
    fn fixed_subnet_is_kept_and_the_overlap_is_reported() {
        let found = assign(&fixed("b", DEFAULT), &[&node("a", DEFAULT)]).unwrap();
        assert_eq!((found.subnet, found.shared_with.as_deref()), (Subnet4::DEFAULT, Some("a")));
    }

    #[test]
    fn node_of_an_earlier_release_displaces_only_new_nodes() {
        let old = |name: &str| Node { id: name.into(), ..Node::default() };
        assert_eq!(assign(&old("a"), &[]), None);
        assert_eq!(assigned(&node("b", DEFAULT), &[&old("a"), &old("b")]), DEFAULT);
        assert_ne!(assigned(&node("b", DEFAULT), &[&old("a")]), DEFAULT);
    }

    proptest! {
        /// Nodes register in any order, with or without their stored subnet, and are purged.
        #[test]
        fn assigned_subnets_never_overlap(
            steps in prop::collection::vec((0_u8..8, 0_u8..3), 0..40),
        ) {
            let mut nodes: Vec<Node> = Vec::new();
            for (number, step) in steps {
                let name = number.to_string();
                let known = nodes.iter().find(|one| one.name == name).cloned();
                let request = known.clone().filter(|_| step == 1).unwrap_or_else(|| node(&name, DEFAULT));
                let subnet = assigned(&request, &nodes.iter().collect::<Vec<_>>());
                if let Some(known) = known.filter(|_| step == 1) {
                    prop_assert_eq!(&known.attributes[ASSIGNED], &subnet);
                }
                nodes.retain(|one| one.name != name);
                prop_assert!(nodes.iter().all(|one| one.attributes[ASSIGNED] != subnet));
                nodes.extend((step != 2).then(|| node(&name, &subnet)));
            }
        }
    }
}

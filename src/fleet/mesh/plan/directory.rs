//! The leader's decisions: whether the mesh is on, and which node owns an address or a subnet.
//!
//! An address belongs to the node that announced it first, until that node is down and another one
//! announces it. A subnet that two running nodes have belongs to neither, because each of them would
//! deliver the other's packets to its own tasks.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use stead_model::exposure::is_private;
use stead_model::{Index, NodeId};
use stead_sys::sort::Order as _;

use super::{Announcement, Catalog, Member, Offer, Problem};

/// Maximum number of nodes in the mesh.
pub const MAX_MEMBERS: usize = 250;
/// Shortest prefixes of a bridge subnet that is routed.
const MIN_PREFIX_V4: u8 = 12;
const MIN_PREFIX_V6: u8 = 48;

/// The settings of the whole cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterSettings {
    /// `None` until an operator or the default has decided.
    pub enabled: Option<bool>,
    /// Each change makes all nodes replace their keys.
    pub generation: u64,
}

/// The stored announcement of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The Raft index of the node's first registration. A record does not outlast a purge.
    pub registered_at: Index,
    /// The announcement.
    pub announcement: Announcement,
    /// The Raft index at which each address was first announced.
    pub claimed_at: BTreeMap<IpAddr, Index>,
}

impl Record {
    /// Builds the record that replaces `previous` at the Raft index `now`.
    pub fn new(
        previous: Option<&Self>,
        announcement: Announcement,
        registered_at: Index,
        now: Index,
    ) -> Self {
        let since = |ip: &IpAddr| previous.and_then(|it| it.claimed_at.get(ip)).copied();
        let addresses = announcement.offer.iter().flat_map(|offer| &offer.addresses);
        let claimed_at = addresses.map(|ip| (*ip, since(ip).unwrap_or(now))).collect();
        Self { registered_at, announcement, claimed_at }
    }
}

/// A registered node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Its ID.
    pub id: NodeId,
    /// Its name.
    pub name: String,
    /// Whether it has missed its heartbeat.
    pub is_down: bool,
    /// The IPv4 subnet of its bridge, which counts even if the node is not in the mesh.
    pub bridge: Option<IpNet>,
    /// Its announcement.
    pub record: Option<Record>,
}

impl Entry {
    /// Returns the node's announced key and addresses.
    pub fn offer(&self) -> Option<&Offer> {
        self.record.as_ref()?.announcement.offer.as_ref().ok()
    }

    fn subnets(&self) -> &[IpNet] {
        self.offer().map_or(self.bridge.as_slice(), |offer| &offer.subnets)
    }
}

/// The members, and the conflicts of each node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Roster {
    /// The members, in the order of the entries.
    pub members: Vec<Member>,
    /// The conflicts by node.
    pub problems: BTreeMap<NodeId, Vec<Problem>>,
}

/// Everything in the state that the mesh depends on.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Directory {
    /// The stored settings.
    pub settings: ClusterSettings,
    /// Whether the leader was installed with the mesh as its default.
    pub is_on_by_default: bool,
    /// All nodes, in the order of their registration.
    pub nodes: Vec<Entry>,
    /// TCP ports that stay outside the mesh.
    pub bypass_ports: Vec<u16>,
}

impl Directory {
    /// Returns whether the mesh is on, or `None` while the default awaits announcements.
    ///
    /// The default is on only if no agent was upgraded. A node of an earlier release never announces.
    pub fn is_enabled(&self) -> Option<bool> {
        let default = |node: &Entry| Some(node.record.as_ref()?.announcement.is_on_by_default);
        let is_upgraded = self.nodes.iter().any(|node| default(node) == Some(false));
        let is_complete = self.nodes.iter().all(|node| node.is_down || node.record.is_some());
        match self.settings.enabled {
            Some(enabled) => Some(enabled),
            None if !self.is_on_by_default || is_upgraded => Some(false),
            None => is_complete.then_some(true),
        }
    }

    /// Returns the entry of a node.
    pub fn node(&self, id: &NodeId) -> Option<&Entry> {
        self.nodes.iter().find(|node| node.id == *id)
    }

    /// Returns the reason why the node `id` may not make an announcement, if there is one.
    pub fn refusal(&self, id: &NodeId, announcement: &Announcement) -> Option<String> {
        announcement.refusal().or_else(|| {
            let key = announcement.offer.as_ref().ok()?.public_key;
            let others = || self.nodes.iter().filter(|node| node.id != *id);
            if others().filter_map(Entry::offer).count() >= MAX_MEMBERS {
                return Some(format!("the mesh has reached its limit of {MAX_MEMBERS} nodes"));
            }
            let owner = others().find(|it| it.offer().is_some_and(|it| it.public_key == key))?;
            Some(format!("the key belongs to node {}", owner.name))
        })
    }

    /// Returns the feed of the node `id`.
    pub fn catalog(&self, id: &NodeId) -> Catalog {
        let enabled = self.is_enabled();
        let Some(node) = self.node(id).filter(|_| self.nodes.len() > 1 && enabled != Some(false))
        else {
            return Catalog::default();
        };
        let mut roster = if enabled.is_some() { self.roster() } else { Roster::default() };
        Catalog {
            needs_announcement: true,
            recorded: node.record.as_ref().map(|record| record.announcement.clone()),
            members: roster.members,
            problems: roster.problems.remove(id).unwrap_or_default(),
            generation: self.settings.generation,
            bypass_ports: self.bypass_ports.clone(),
        }
    }

    /// Resolves the conflicts between the announcements.
    pub fn roster(&self) -> Roster {
        let owners = self.address_owners();
        let mut roster = Roster::default();
        for (node, offer) in self.nodes.iter().filter_map(|node| Some((node, node.offer()?))) {
            let (mut addresses, mut subnets, mut problems) = (Vec::new(), Vec::new(), Vec::new());
            for address in &offer.addresses {
                match owners.get(address).filter(|owner| owner.id != node.id) {
                    None => addresses.push(*address),
                    Some(owner) => problems.push(Problem::new(
                        format!("its address {address} belongs to node {}", owner.name),
                        "give one of the two hosts another address",
                    )),
                }
            }
            if !addresses.is_empty() {
                for subnet in &offer.subnets {
                    match self.subnet_problem(node, *subnet, &owners) {
                        None => subnets.push(subnet.trunc()),
                        Some(problem) => problems.push(problem),
                    }
                }
                roster.members.push(Member {
                    id: node.id.clone(),
                    name: node.name.clone(),
                    is_down: node.is_down,
                    public_key: offer.public_key,
                    endpoints: offer.endpoints.clone(),
                    addresses,
                    subnets,
                });
            }
            if !problems.is_empty() {
                roster.problems.insert(node.id.clone(), problems);
            }
        }
        roster
    }

    fn address_owners(&self) -> BTreeMap<IpAddr, &Entry> {
        let mut claims = Vec::new();
        for node in &self.nodes {
            let own = node.record.iter().flat_map(|record| &record.claimed_at);
            claims.extend(own.map(|(address, since)| (*address, *since, node)));
        }
        claims.order_by_key(|(_, since, node)| (node.is_down, *since));
        let mut owners = BTreeMap::new();
        for (address, _, node) in claims {
            owners.entry(address).or_insert(node);
        }
        owners
    }

    fn subnet_problem(
        &self,
        node: &Entry,
        subnet: IpNet,
        owners: &BTreeMap<IpAddr, &Entry>,
    ) -> Option<Problem> {
        let problem = |cause: String, hint: &str| {
            let message = format!("other nodes cannot reach its bridge subnet {subnet}, {cause}");
            Some(Problem::new(message, hint))
        };
        let change = "change `client.bridge_network_subnet`";
        if !is_routed(subnet) {
            return problem("which is public or too large".to_owned(), change);
        }
        if let Some((address, owner)) = owners.iter().find(|(ip, _)| subnet.contains(*ip)) {
            return problem(format!("which contains {address} of node {}", owner.name), change);
        }
        let overlaps = |other: &IpNet| {
            is_routed(*other) && (other.contains(&subnet) || subnet.contains(other))
        };
        let rival = self.nodes.iter().find(|other| {
            other.id != node.id
                && (node.is_down || !other.is_down)
                && other.subnets().iter().any(overlaps)
        })?;
        problem(
            format!("which overlaps that of node {}", rival.name),
            "set `safe_defaults = true`, remove or change `client.bridge_network_subnet`, and \
             reboot one of the two nodes",
        )
    }
}

/// Returns whether a bridge may have this subnet without taking over other destinations.
fn is_routed(subnet: IpNet) -> bool {
    let shortest = if subnet.addr().is_ipv4() { MIN_PREFIX_V4 } else { MIN_PREFIX_V6 };
    is_private(subnet.network()) && subnet.prefix_len() >= shortest
}

//! The ports that only the cluster may reach, because the ingress restricts their clients.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::filter::{Entry, Set};
use crate::types::NetworkPlan;

/// A change of the protected ports. The default changes nothing.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct ProtectionChange {
    /// Further host ports by allocation ID. They also apply to a network that is set up later.
    pub added: BTreeMap<String, BTreeSet<u16>>,
    /// All protected host ports by allocation ID. An allocation without a network is ignored.
    pub replaced: BTreeMap<String, BTreeSet<u16>>,
    /// Addresses of the cluster's nodes. Empty keeps the current ones.
    pub nodes: BTreeSet<IpAddr>,
}

/// The protected ports of a node, and the other hosts that reach them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Protection {
    /// By allocation ID. No set is empty.
    pub(crate) ports: BTreeMap<String, BTreeSet<u16>>,
    nodes: BTreeSet<IpAddr>,
}

impl Protection {
    /// Continues the previous agent's `entries`, so that a restart opens no port.
    pub(crate) fn inherit<'a>(
        entries: &BTreeSet<Entry>,
        plans: impl Iterator<Item = &'a NetworkPlan>,
    ) -> Self {
        let nodes = entries.iter().filter(|it| it.set == Set::Nodes).filter_map(|it| it.address);
        let mut found = Self { ports: BTreeMap::new(), nodes: nodes.collect() };
        for plan in plans {
            let ports = plan.ports.iter().map(|port| port.host_port);
            for port in ports.filter(|it| entries.contains(&Entry::port(Set::Protected, *it))) {
                found.ports.entry(plan.alloc_id.clone()).or_default().insert(port);
            }
        }
        found
    }

    /// Returns whether anything has changed.
    pub(crate) fn apply(
        &mut self,
        change: ProtectionChange,
        has_network: impl Fn(&str) -> bool,
    ) -> bool {
        let before = self.clone();
        self.ports.extend(change.replaced.into_iter().filter(|(id, _)| has_network(id)));
        for (id, ports) in change.added {
            self.ports.entry(id).or_default().extend(ports);
        }
        self.ports.retain(|_, ports| !ports.is_empty());
        if !change.nodes.is_empty() {
            self.nodes = change.nodes;
        }
        *self != before
    }

    /// Returns the filter entries for `plans`. There are none unless a port is protected.
    pub(crate) fn entries<'a>(&self, plans: impl Iterator<Item = &'a NetworkPlan>) -> Vec<Entry> {
        let mut entries = Vec::new();
        for plan in plans {
            let Some(listed) = self.ports.get(&plan.alloc_id) else { continue };
            let ports = plan.ports.iter().map(|it| it.host_port).filter(|it| listed.contains(it));
            entries.extend(ports.map(|port| Entry::port(Set::Protected, port)));
        }
        if !entries.is_empty() {
            let node = |ip: &IpAddr| Entry { set: Set::Nodes, address: Some(*ip), port: None };
            entries.extend(self.nodes.iter().map(node));
        }
        entries
    }
}

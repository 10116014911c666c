//! The ports that only the cluster may reach, because the ingress restricts their clients.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;
use std::{fs, io};

use serde::{Deserialize, Serialize};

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
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Protection {
    /// By allocation ID. No set is empty.
    pub(crate) ports: BTreeMap<String, BTreeSet<u16>>,
    nodes: BTreeSet<IpAddr>,
}

impl Protection {
    /// Continues the previous agent's protection. Its filter may have been flushed meanwhile.
    pub(crate) fn load(file: &Path, has_network: impl Fn(&str) -> bool) -> Self {
        let bytes = fs::read(file).unwrap_or_default();
        let mut found: Self = stead_sys::json::from_slice(&bytes).unwrap_or_default();
        found.ports.retain(|id, _| has_network(id));
        found
    }

    /// Writes the file for [`Self::load`], which exists only while a port is protected.
    pub(crate) fn save(&self, file: &Path) {
        let write = || -> io::Result<()> {
            file.parent().map_or(Ok(()), fs::create_dir_all)?;
            stead_sys::fs::write_atomic(file, &serde_json::to_vec(self)?, 0o600)
        };
        if self.ports.is_empty() {
            // The file may not exist.
            fs::remove_file(file).unwrap_or_default();
        } else if let Err(error) = write() {
            tracing::warn!(%error, "failed to store the protected ports for the next start");
        }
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

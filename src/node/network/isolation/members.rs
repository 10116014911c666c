//! The set elements of the isolation tables. An update contains only the elements of the
//! allocation that has changed, whatever the size of its networks.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use stead_model::isolation::{Membership, RemoteMembers};

use super::chains::{Key, Routed, Set};

/// The kind and the bytes of a key in a network's sets.
type MemberKey = (Key, Vec<u8>);

/// A set, and a key in the kernel's format.
pub(crate) type Element = (Set, Vec<u8>);

/// An allocation's port of the bridge.
#[derive(Debug)]
pub(crate) struct Port<'a> {
    pub(crate) veth: &'a str,
    pub(crate) mac: [u8; 6],
    pub(crate) addresses: Vec<IpAddr>,
}

/// The source of some elements.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Owner {
    Alloc(String),
    OtherNodes,
}

/// The difference between two states of the tables.
#[derive(Debug, Default)]
pub(crate) struct Update {
    pub(crate) added: Vec<Element>,
    pub(crate) removed: Vec<Element>,
    pub(crate) added_networks: Vec<u64>,
    pub(crate) removed_networks: Vec<u64>,
}

/// The desired elements.
#[derive(Debug, Default)]
pub(crate) struct Members {
    owners: BTreeMap<Owner, (BTreeSet<String>, BTreeSet<Element>)>,
    /// Number of owners. An allocation and its successor can have the same address.
    elements: BTreeMap<Element, usize>,
    /// The ID in the names of a network's sets, and the number of owners.
    networks: BTreeMap<String, (u64, usize)>,
    last_id: u64,
    pub(crate) routed: Vec<Routed>,
}

fn key(address: IpAddr) -> (Key, Vec<u8>) {
    match address {
        IpAddr::V4(v4) => (Key::V4, v4.octets().to_vec()),
        IpAddr::V6(v6) => (Key::V6, v6.octets().to_vec()),
    }
}

/// Each part of a concatenation fills whole registers.
fn concat(first: &[u8], second: &[u8]) -> Vec<u8> {
    let mut bytes = [first, second].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}

impl Members {
    pub(crate) fn network_ids(&self) -> Vec<u64> {
        self.networks.values().map(|(id, _)| *id).collect()
    }

    pub(crate) fn ids_of(&self, member: &Membership) -> Vec<u64> {
        member.networks.iter().filter_map(|name| Some(self.networks.get(name)?.0)).collect()
    }

    /// Returns the update that fills empty tables.
    pub(crate) fn all(&self) -> Update {
        let added = self.elements.keys().cloned().collect();
        Update { added, added_networks: self.network_ids(), ..Update::default() }
    }

    /// Whether the tables would isolate anything.
    pub(crate) fn restricts(&self) -> bool {
        self.elements.keys().any(|(set, _)| matches!(set, Set::Isolated(_) | Set::RemoteRoutes(_)))
    }

    pub(crate) fn put_alloc(&mut self, id: &str, port: &Port<'_>, member: &Membership) -> Update {
        let mut link = port.veth.as_bytes().to_vec();
        link.resize(libc::IFNAMSIZ, 0);
        let addresses = || port.addresses.iter().copied().map(key);
        let mut elements = BTreeSet::new();
        let v6 = addresses().filter(|(kind, _)| *kind == Key::V6);
        let targets = v6.map(|(_, bytes)| (Key::Target, bytes[1..].to_vec()));
        for (kind, bytes) in addresses().chain(targets).chain([(Key::Mac, port.mac.to_vec())]) {
            elements.insert((Set::Own(kind), concat(&link, &bytes)));
            elements.insert((Set::Taken(kind), bytes));
        }
        let keys: Vec<_> = addresses().chain([(Key::Link, link)]).collect();
        if member.is_isolated {
            elements.extend(keys.iter().map(|(kind, bytes)| (Set::Isolated(*kind), bytes.clone())));
        }
        if member.is_internal {
            elements.extend(addresses().map(|(kind, bytes)| (Set::Internal(kind), bytes)));
        }
        let routes = member.route_ports.iter();
        elements.extend(routes.map(|number| (Set::Routes, number.to_be_bytes().to_vec())));
        let networks = member.networks.iter().map(|name| (name.clone(), keys.clone()));
        self.put(Owner::Alloc(id.to_owned()), networks.collect(), elements)
    }

    /// `hosts` are the host addresses of the mesh's other nodes.
    pub(crate) fn put_remote(
        &mut self,
        remote: &RemoteMembers,
        hosts: &BTreeSet<IpAddr>,
    ) -> Update {
        let hosts = hosts.iter().copied().map(key).map(|(kind, bytes)| (Set::Hosts(kind), bytes));
        let taken = remote.networks.values().flatten().copied().map(key);
        let taken = taken.map(|(kind, bytes)| (Set::Taken(kind), bytes));
        let routes = remote.routes.iter().map(|route| {
            let (kind, bytes) = key(route.ip());
            (Set::RemoteRoutes(kind), concat(&bytes, &route.port().to_be_bytes()))
        });
        let networks = remote.networks.iter();
        let networks =
            networks.map(|(name, all)| (name.clone(), all.iter().copied().map(key).collect()));
        self.put(Owner::OtherNodes, networks.collect(), hosts.chain(taken).chain(routes).collect())
    }

    pub(crate) fn remove(&mut self, owner: Owner) -> Update {
        self.put(owner, BTreeMap::new(), BTreeSet::new())
    }

    fn put(
        &mut self,
        owner: Owner,
        networks: BTreeMap<String, Vec<MemberKey>>,
        mut elements: BTreeSet<Element>,
    ) -> Update {
        let (old_names, old) = self.owners.remove(&owner).unwrap_or_default();
        let (mut update, names) = (Update::default(), networks.keys().cloned().collect());
        for (name, keys) in networks {
            let (id, count) = self.networks.entry(name).or_insert_with(|| {
                self.last_id += 1;
                update.added_networks.push(self.last_id);
                (self.last_id, 0)
            });
            *count += 1;
            elements.extend(keys.into_iter().map(|(kind, bytes)| (Set::Network(*id, kind), bytes)));
        }
        for name in old_names {
            match self.networks.get_mut(&name) {
                Some((_, count)) if *count > 1 => *count -= 1,
                _ => update.removed_networks.extend(self.networks.remove(&name).map(|(id, _)| id)),
            }
        }
        for element in elements.difference(&old) {
            let count = self.elements.entry(element.clone()).or_default();
            *count += 1;
            update.added.extend((*count == 1).then(|| element.clone()));
        }
        for element in old.difference(&elements) {
            match self.elements.get_mut(element) {
                Some(count) if *count > 1 => *count -= 1,
                _ => update.removed.extend(self.elements.remove_entry(element).map(|(it, _)| it)),
            }
        }
        if !elements.is_empty() {
            self.owners.insert(owner, (names, elements));
        }
        update
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn join(members: &mut Members, alloc: u8, address: u8, network: u8) -> Update {
        let (veth, networks) = (format!("vs{alloc}"), [network.to_string()].into());
        let addresses = vec![[10, 0, 0, address].into()];
        let member = Membership { networks, is_isolated: true, ..Membership::default() };
        members.put_alloc(&veth, &Port { veth: &veth, mac: [alloc; 6], addresses }, &member)
    }

    #[test]
    fn an_update_does_not_grow_with_the_network() {
        let mut members = Members::default();
        let sizes = (0..250).map(|at| join(&mut members, at, at, 0).added.len());
        assert_eq!(sizes.collect::<BTreeSet<_>>(), [8].into());
    }

    proptest! {
        #[test]
        fn updates_add_up_to_the_whole_table(steps: Vec<(u8, Option<(u8, u8)>)>) {
            let (mut members, mut kernel) = (Members::default(), BTreeSet::new());
            for (alloc, joined) in steps.into_iter().chain((0..5).map(|alloc| (alloc, None))) {
                let update = match joined {
                    Some((address, net)) => join(&mut members, alloc % 5, address % 3, net % 3),
                    None => members.remove(Owner::Alloc(format!("vs{}", alloc % 5))),
                };
                prop_assert!(update.removed.iter().all(|element| kernel.remove(element)));
                prop_assert!(update.added.into_iter().all(|element| kernel.insert(element)));
                prop_assert!(kernel.iter().eq(&members.all().added));
            }
            prop_assert!(kernel.is_empty() && members.network_ids().is_empty());
        }
    }
}

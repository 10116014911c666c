//! Decides which replica and which allocation has each address.
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use stead_model::endpoint::{IpNet, Membership, Subnet, overlap};

use super::{Assignment, EndpointRequest, LanLink, Lease, Replica, Tenure};

/// Number of kept addresses above which those without an allocation are dropped.
const MAX_KEPT: usize = 8192;

/// The addresses of the node's projects.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Ledger {
    pub(crate) allocs: BTreeMap<String, Assignment>,
    /// An entry outlives its allocations, until another replica needs the address.
    pub(crate) kept: BTreeMap<IpAddr, Replica>,
}

impl Lease {
    pub(crate) fn new(subnet: &Subnet, kept: IpAddr, own: IpAddr) -> Self {
        let tenure = if kept == own { Tenure::Held } else { Tenure::Waiting };
        let (subnet, gateway) = (subnet.cidr, subnet.gateway);
        Self { network: String::new(), subnet, gateway, kept, own, tenure, lan: None }
    }
}

impl Ledger {
    /// Returns an allocation that has `address`.
    pub(crate) fn user(&self, address: IpAddr) -> Option<&Assignment> {
        self.allocs.values().find(|alloc| alloc.addresses().any(|own| own == address))
    }

    /// Returns the address that `replica` has kept in `subnet`.
    pub(crate) fn kept_in(&self, replica: &Replica, subnet: &Subnet) -> Option<IpAddr> {
        let own = self.kept.iter().filter(|(_, owner)| *owner == replica);
        own.map(|(address, _)| *address).find(|address| subnet.is_dynamic(*address))
    }

    /// Returns the addresses that the bridge needs, with their prefix lengths.
    pub(crate) fn gateways(&self) -> BTreeSet<(IpAddr, u8)> {
        let leases = self.allocs.values().flat_map(|alloc| alloc.on_bridge().skip(1));
        leases.map(|lease| (lease.gateway, lease.subnet.prefix_len())).collect()
    }

    /// Chooses the addresses besides `node`, or fails with the reason.
    pub(crate) fn plan(
        &self,
        request: &EndpointRequest,
        node: Lease,
    ) -> Result<Assignment, String> {
        let (mut others, mut links) = (Vec::new(), 0);
        for (name, network) in &request.endpoint.networks {
            let lan = network.lan.clone().map(|lan| {
                links += 1;
                let Membership { mac, is_default_route, .. } = *network;
                LanLink { name: format!("eth{links}"), lan, mac, is_default_route }
            });
            for is_ipv4 in [true, false] {
                let lease = self.lease(&request.replica, name, network, is_ipv4);
                let lease = lease.map_err(|reason| format!("network `{name}`: {reason}"))?;
                others.extend(lease.map(|it| Lease {
                    network: name.clone(),
                    lan: lan.clone(),
                    ..it
                }));
            }
        }
        Ok(Assignment {
            replica: request.replica.clone(),
            sequence: self.allocs.values().map(|alloc| alloc.sequence + 1).max().unwrap_or(0),
            node,
            others,
            uses_node_subnet: request.uses_node_subnet,
            has_own_resolver: request.has_own_resolver,
        })
    }

    fn lease(
        &self,
        replica: &Replica,
        name: &str,
        network: &Membership,
        is_ipv4: bool,
    ) -> Result<Option<Lease>, String> {
        let fixed = network.addresses.iter().copied().find(|it| it.is_ipv4() == is_ipv4);
        let mut subnets = network.subnets.iter().filter(|it| it.gateway.is_ipv4() == is_ipv4);
        let Some(subnet) = subnets.find(|it| fixed.is_none_or(|fixed| it.is_usable(fixed))) else {
            return Ok(None);
        };
        self.check_overlap(replica, name, network, subnet.cidr)?;
        let (kept, own) =
            match fixed.or_else(|| self.kept_in(replica, subnet)).map(|it| (it, self.user(it))) {
                Some((address, None)) => (address, address),
                Some((address, Some(user))) if fixed.is_some() => {
                    return Err(format!(
                        "{address} is in use by {}; hint: choose another address, or take that \
                     service down first",
                        user.replica.name
                    ));
                }
                Some((address, Some(_))) if is_ipv4 && network.lan.is_none() => {
                    (address, self.free(subnet)?)
                }
                Some(_) | None => self.free(subnet).map(|address| (address, address))?,
            };
        Ok(Some(Lease::new(subnet, kept, own)))
    }

    fn free(&self, subnet: &Subnet) -> Result<IpAddr, String> {
        let used: BTreeSet<IpAddr> = self.allocs.values().flat_map(Assignment::addresses).collect();
        let unused = || subnet.dynamic().filter(|address| !used.contains(address));
        let found = unused().find(|it| !self.kept.contains_key(it)).or_else(|| unused().next());
        found.ok_or_else(|| {
            format!(
                "{} has no free address; hint: enlarge it, because an update without downtime \
                 needs two more addresses for a container",
                subnet.range
            )
        })
    }

    /// A project may overlap with its own previous version, and projects may share a LAN.
    fn check_overlap(
        &self,
        replica: &Replica,
        name: &str,
        network: &Membership,
        subnet: IpNet,
    ) -> Result<(), String> {
        for Assignment { replica: other, others, .. } in self.allocs.values() {
            for lease in others.iter().filter(|lease| overlap(lease.subnet, subnet)) {
                let is_own = other.namespace == replica.namespace
                    && (other.job_id == replica.job_id || lease.network == name);
                if !(is_own || (lease.lan.is_some() && network.lan.is_some())) {
                    return Err(format!(
                        "subnet {subnet} overlaps with {} of network `{}`; hint: choose another \
                         subnet, or join that network with `external: true`",
                        lease.subnet, lease.network
                    ));
                }
            }
        }
        Ok(())
    }

    pub(crate) fn insert(&mut self, alloc_id: &str, new: Assignment) {
        if self.kept.len() > MAX_KEPT {
            let used: BTreeSet<_> = self.allocs.values().flat_map(Assignment::addresses).collect();
            self.kept.retain(|address, _| used.contains(address));
        }
        for lease in new.leases() {
            self.kept.retain(|address, owner| {
                *address != lease.own && !(*owner == new.replica && lease.subnet.contains(address))
            });
            self.kept.insert(lease.kept, new.replica.clone());
        }
        self.allocs.insert(alloc_id.to_owned(), new);
    }

    /// Makes an allocation the receiver of new connections to the addresses that it waits for.
    pub(crate) fn promote(&mut self, alloc_id: &str) {
        for lease in self.allocs.get_mut(alloc_id).into_iter().flat_map(Assignment::leases_mut) {
            lease.tenure = lease.tenure.max(Tenure::Receiving);
        }
    }

    /// Returns the allocation that is next in line for `address`.
    fn heir(&self, address: IpAddr) -> Option<(&String, &Lease)> {
        let waiting = self.allocs.iter().filter_map(|(id, alloc)| {
            let lease =
                alloc.leases().find(|it| it.kept == address && it.tenure != Tenure::Held)?;
            Some(((lease.tenure, alloc.sequence), (id, lease)))
        });
        waiting.max_by_key(|(rank, _)| *rank).map(|(_, heir)| heir)
    }

    /// Returns the leases of the successors to which `holder` passes new connections.
    pub(crate) fn receivers(&self, holder: &Assignment) -> Vec<Lease> {
        let held = holder.leases().filter(|lease| lease.tenure == Tenure::Held);
        let heirs = held.filter_map(|lease| self.heir(lease.kept)).map(|(_, lease)| lease);
        heirs.filter(|lease| lease.tenure == Tenure::Receiving).cloned().collect()
    }

    /// Removes an allocation, and passes its addresses on.
    pub(crate) fn remove(&mut self, alloc_id: &str) -> Option<Assignment> {
        let removed = self.allocs.remove(alloc_id)?;
        for held in removed.leases().filter(|lease| lease.tenure == Tenure::Held) {
            let Some(heir) = self.heir(held.kept).map(|(id, _)| id.clone()) else { continue };
            let leases = self.allocs.get_mut(&heir).into_iter().flat_map(Assignment::leases_mut);
            for lease in leases.filter(|lease| lease.kept == held.kept) {
                lease.tenure = Tenure::Held;
            }
        }
        Some(removed)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn start(ledger: &mut Ledger, id: u8, replica: u8) -> IpAddr {
        let subnet = |text: &str| Subnet::new(text.parse().unwrap());
        let replica = Replica { name: replica.to_string(), ..Replica::default() };
        let mut request = EndpointRequest { replica, ..EndpointRequest::default() };
        let network = Membership { subnets: vec![subnet("10.1.0.0/24")], ..Membership::default() };
        request.endpoint.networks.insert("net".to_owned(), network);
        let own = IpAddr::from([10, 0, 0, id + 2]);
        let planned = ledger.plan(&request, Lease::new(&subnet("10.0.0.0/24"), own, own)).unwrap();
        let address = planned.address();
        ledger.insert(&id.to_string(), planned);
        address
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_replica_keeps_its_address_and_one_allocation_holds_it(
            steps in prop::collection::vec((0..9_u8, any::<bool>()), 0..80),
        ) {
            let (mut ledger, mut first) = (Ledger::default(), BTreeMap::new());
            for (id, promotes) in steps {
                if promotes {
                    ledger.promote(&id.to_string());
                } else if ledger.remove(&id.to_string()).is_none() {
                    let address = start(&mut ledger, id, id % 3);
                    prop_assert_eq!(*first.entry(id % 3).or_insert(address), address);
                }
                let leases = || ledger.allocs.values().flat_map(Assignment::leases);
                for lease in leases() {
                    let held = leases().filter(|it| it.kept == lease.kept && it.tenure == Tenure::Held);
                    prop_assert_eq!(held.count(), 1);
                    prop_assert_eq!(leases().filter(|it| it.own == lease.own).count(), 1);
                }
            }
        }
    }
}

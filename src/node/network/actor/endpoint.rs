//! Assigns, moves and releases the addresses of [endpoints](crate::endpoint).

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::os::fd::AsFd as _;

use super::{Actor, INTERFACE, log};
use crate::endpoint::conflict::{self, node_subnet};
use crate::endpoint::ledger::Ledger;
use crate::endpoint::{self, Assignment, EndpointRequest, Lease, Replica, Tenure, namespace};
use crate::error::NetworkError;
use crate::nftables::endpoint::install;
use crate::types::{Attachment, NetworkPlan};
use crate::{netns, plan};

/// Name of a link to the LAN until it is in its namespace.
const NEW_LAN_LINK: &str = "stead-lan";

/// The node's endpoints.
#[derive(Debug, Default)]
pub(super) struct Endpoints {
    pub(super) ledger: Ledger,
    /// Requests for the setups that follow, by allocation ID.
    pub(super) expected: BTreeMap<String, EndpointRequest>,
    /// Addresses of the links that may outlive their teardown, by link name.
    released: BTreeMap<String, Vec<IpAddr>>,
}

fn failed(action: &'static str) -> impl FnOnce(io::Error) -> NetworkError {
    move |source| NetworkError::Link { name: INTERFACE.to_owned(), action, source }
}

fn refused(reason: String) -> NetworkError {
    failed("assign an address")(io::Error::other(reason))
}

/// Derives a MAC address from the IP address, so that a router recognizes a replaced container.
fn lan_mac(address: IpAddr) -> [u8; 6] {
    let [.., a, b, c, d] = match address {
        IpAddr::V4(v4) => v4.to_ipv6_mapped().octets(),
        IpAddr::V6(v6) => v6.octets(),
    };
    [0x02, b's', a, b, c, d]
}

impl Actor {
    fn is_planned(&self, address: IpAddr) -> bool {
        self.allocs.values().any(|alloc| alloc.plan.address().map(IpAddr::V4) == Some(address))
    }

    fn in_namespace(
        &self,
        alloc_id: &str,
        work: impl FnOnce() -> io::Result<()> + Send + 'static,
    ) -> io::Result<()> {
        netns::inside(netns::open(&self.netns_path(alloc_id))?, work)
    }

    fn save_endpoints(&self) -> Result<(), NetworkError> {
        endpoint::save(&self.config, &self.endpoints.ledger).map_err(failed("record the addresses"))
    }

    /// Assigns the addresses of a new plan, which gets its replica's if that is free.
    pub(super) fn assign_endpoint(&mut self, plan: &mut NetworkPlan) -> Result<(), NetworkError> {
        let Some(request) = self.endpoints.expected.remove(&plan.alloc_id) else { return Ok(()) };
        let Attachment::Bridge { offset, v4, v6, .. } = &mut plan.attachment else { return Ok(()) };
        let (ledger, subnet) = (&self.endpoints.ledger, node_subnet(&self.config));
        let fixed = self.fixed.get(&plan.alloc_id);
        let kept = ledger.kept_in(&request.replica, &subnet);
        let kept = kept.filter(|_| fixed.is_none_or(|it| it.v4.is_none() && it.v6.is_none()));
        let held = kept.filter(|kept| ledger.user(*kept).is_some());
        let free = kept.filter(|kept| held.is_none() && !self.is_planned(*kept));
        if let Some(free) = free.and_then(|free| self.leases.pool.offset_of(free)) {
            *offset = free;
            (*v4, *v6) = self.leases.pool.addresses(free);
        }
        let own = IpAddr::V4(v4.address);
        let node = Lease::new(&subnet, held.unwrap_or(own), own);
        let assigned = ledger.plan(&request, node).map_err(refused)?;
        let found = conflict::with_host(&self.config, &mut self.links, ledger, &assigned);
        if let Some(reason) = found.map_err(failed("list addresses"))? {
            return Err(refused(reason));
        }
        for (veth, addresses) in &self.endpoints.released {
            if assigned.addresses().any(|address| addresses.contains(&address)) {
                self.links.delete(veth).map_err(failed("delete the previous link"))?;
            }
        }
        self.endpoints.ledger.insert(&plan.alloc_id, assigned);
        Ok(())
    }

    /// Makes an allocation that an earlier release has started the holder of its address.
    pub(super) fn adopt_endpoint(&mut self, alloc_id: &str) -> Result<(), NetworkError> {
        let Some(address) = self.allocs.get(alloc_id).and_then(|alloc| alloc.plan.address()) else {
            return Ok(());
        };
        let request = self.endpoints.expected.remove(alloc_id);
        let is_known = self.endpoints.ledger.allocs.contains_key(alloc_id);
        let Some(mut request) = request.filter(|_| !is_known) else { return Ok(()) };
        request.endpoint.networks.clear();
        let node = Lease::new(&node_subnet(&self.config), address.into(), address.into());
        let assigned = self.endpoints.ledger.plan(&request, node).map_err(refused)?;
        let copy = assigned.clone();
        self.in_namespace(alloc_id, move || install(&copy, &[]))
            .map_err(failed("add the rules"))?;
        self.endpoints.ledger.insert(alloc_id, assigned);
        self.save_endpoints()
    }

    /// Completes the namespace of `plan`, whose veth is new and running.
    pub(super) fn attach_endpoint(
        &mut self,
        plan: &NetworkPlan,
        bridge: u32,
    ) -> Result<(), NetworkError> {
        let id = &plan.alloc_id;
        let Some(assigned) = self.endpoints.ledger.allocs.get(id).cloned() else { return Ok(()) };
        let Attachment::Bridge { v6, .. } = plan.attachment else { return Ok(()) };
        self.save_endpoints()?;
        self.add_gateways(bridge)?;
        for lease in &assigned.others {
            self.add_lan(id, lease).map_err(failed("add a macvlan or ipvlan link"))?;
        }
        let receivers = self.endpoints.ledger.receivers(&assigned);
        let configured = self.in_namespace(id, move || {
            namespace::configure(&assigned, v6)?;
            install(&assigned, &receivers)?;
            namespace::announce(&assigned)
        });
        configured.map_err(failed("configure the project's networks"))
    }

    fn add_lan(&mut self, alloc_id: &str, lease: &Lease) -> io::Result<()> {
        let Some(link) = &lease.lan else { return Ok(()) };
        let mut inside = netns::reopen(&self.netns_path(alloc_id))?;
        if inside.links.find(&link.name)?.is_some() {
            return Ok(());
        }
        let mac = link.mac.unwrap_or_else(|| lan_mac(lease.kept));
        self.links.add_lan(NEW_LAN_LINK, link, mac, inside.namespace.as_fd())?;
        inside.links.rename(NEW_LAN_LINK, &link.name)
    }

    /// Gives the bridge the gateway address of each subnet in use.
    pub(super) fn add_gateways(&mut self, bridge: u32) -> Result<(), NetworkError> {
        for (address, prefix) in self.endpoints.ledger.gateways() {
            self.links
                .ensure_address(bridge, address, prefix)
                .map_err(failed("add its gateway"))?;
        }
        Ok(())
    }

    /// Leads new connections for the addresses of an allocation's replica to that allocation.
    pub(super) fn promote_endpoint(&mut self, alloc_id: &str) {
        let Some(assigned) = self.endpoints.ledger.allocs.get(alloc_id) else { return };
        if assigned.leases().any(|lease| lease.tenure != Tenure::Held) {
            let replica = assigned.replica.clone();
            self.endpoints.ledger.promote(alloc_id);
            self.sync_replica(&replica);
        }
    }

    /// Applies the ledger to the namespaces of a replica, and stores it. Only logs a failure, which
    /// must not hold up an update or a teardown.
    fn sync_replica(&self, replica: &Replica) {
        let ledger = &self.endpoints.ledger;
        let own = ledger.allocs.iter().filter(|(_, assigned)| assigned.replica == *replica);
        for (id, assigned) in own.filter(|(id, _)| self.allocs.contains_key(*id)) {
            let (receivers, assigned) = (ledger.receivers(assigned), assigned.clone());
            let synced = self.in_namespace(id, move || {
                namespace::take_over(&assigned)?;
                namespace::announce(&assigned)?;
                install(&assigned, &receivers)
            });
            synced
                .map_err(failed("move the service's address"))
                .unwrap_or_else(|error| log(&error));
        }
        self.save_endpoints().unwrap_or_else(|error| log(&error));
    }

    /// Passes an allocation's addresses on, while its namespace still forwards to the heir. Call
    /// [`Self::sync_pool`] with the result once the plan's lease is released.
    pub(super) fn release_endpoint(&mut self, alloc_id: &str) -> Option<Assignment> {
        self.endpoints.expected.remove(alloc_id);
        let gateways = self.endpoints.ledger.gateways();
        let removed = self.endpoints.ledger.remove(alloc_id)?;
        self.sync_replica(&removed.replica);
        let veth = plan::veth_name(alloc_id);
        // These steps are best effort: the namespace or the bridge may be gone.
        if removed.addresses().any(|address| self.endpoints.ledger.user(address).is_some()) {
            self.links.delete(&veth).unwrap_or_default();
            // The previous holder may have answered an ARP request since the first announcement.
            self.sync_replica(&removed.replica);
        }
        if removed.others.iter().any(|lease| lease.lan.is_some()) {
            let copy = removed.clone();
            self.in_namespace(alloc_id, move || namespace::leave_lan(&copy)).unwrap_or_default();
        }
        for (address, prefix) in gateways.difference(&self.endpoints.ledger.gateways()) {
            let Ok(bridge) = self.links.index(&self.config.bridge) else { break };
            self.links.delete_address(bridge, *address, *prefix).unwrap_or_default();
        }
        let released = &mut self.endpoints.released;
        released.retain(|veth, _| self.lingering.iter().any(|(_, name)| name == veth));
        released.insert(veth, removed.addresses().collect());
        Some(removed)
    }

    /// Leases those of the kept `addresses` that are in use, and sets the others aside.
    pub(super) fn sync_pool(&mut self, addresses: impl IntoIterator<Item = IpAddr>) {
        for address in addresses {
            let Some(offset) = self.leases.pool.offset_of(address) else { continue };
            self.leases.pool.avoid(offset);
            if self.endpoints.ledger.user(address).is_some() {
                self.leases.pool.take(offset);
            } else if !self.is_planned(address) {
                self.leases.pool.release(offset);
            }
        }
    }

    /// Loads the ledger, after the plans are recovered.
    pub(super) fn restore_endpoints(&mut self) {
        self.endpoints.ledger = endpoint::load(&self.config);
        let recorded = self.endpoints.ledger.allocs.keys();
        let gone: Vec<String> =
            recorded.filter(|id| !self.allocs.contains_key(*id)).cloned().collect();
        for alloc_id in gone {
            self.release_endpoint(&alloc_id);
        }
        let kept: Vec<IpAddr> = self.endpoints.ledger.kept.keys().copied().collect();
        self.sync_pool(kept);
    }
}

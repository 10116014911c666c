//! Gives an allocation the addresses that its job requests, instead of the next free ones.

use std::io;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};

use stead_model::fixed_address::FixedAddresses;

use super::{Actor, INTERFACE};
use crate::error::NetworkError;
use crate::types::{Attachment, NetworkPlan};
use crate::{netns, plan, rules};

/// First bytes of the MAC addresses of the bridge and of other allocations.
const OWN_MAC_PREFIX: [u8; 2] = [0x02, b's'];

impl Actor {
    /// Records the addresses for the setup that follows, and keeps them from other allocations.
    pub(super) fn fix_addresses(&mut self, alloc_id: String, fixed: FixedAddresses) {
        if let Ok(Some(offset)) = self.fixed_offset(&fixed) {
            self.leases.pool.avoid(offset);
        }
        if self.repair.with_default_mac.remove(&alloc_id) && fixed.mac.is_some() {
            // The next repair creates the link with the right address.
            self.links.delete(&plan::veth_name(&alloc_id)).unwrap_or_default();
        }
        self.fixed.insert(alloc_id, fixed);
    }

    /// Returns the offset in the subnets that the addresses have.
    fn fixed_offset(&self, fixed: &FixedAddresses) -> Result<Option<u32>, String> {
        let offset = |address: IpAddr| {
            self.leases.pool.offset_of(address).ok_or_else(|| {
                let settings = &self.config.settings;
                let subnet = match (address, settings.subnet_v6) {
                    (IpAddr::V4(_), _) => settings.subnet_v4.to_string(),
                    (IpAddr::V6(_), Some(v6)) => v6.to_string(),
                    (IpAddr::V6(_), None) => "which has no IPv6".to_owned(),
                };
                format!(
                    "{address} is not an address for tasks on this node's bridge, {subnet}; hint: \
                     choose one in that subnet, change the agent's `bridge_network_subnet`, or \
                     use a `cni/` network for an address on the LAN"
                )
            })
        };
        let v4 = fixed.v4.map(|address| offset(address.into())).transpose()?;
        let v6 = fixed.v6.map(|address| offset(address.into())).transpose()?;
        if v4.zip(v6).is_some_and(|(v4, v6)| v4 != v6) {
            return Err("the IPv4 and the IPv6 address must have the same offset in their \
                        subnets; hint: set only one of them"
                .to_owned());
        }
        Ok(v4.or(v6))
    }

    /// Replaces the addresses of a new plan with the fixed ones, if it has any.
    pub(super) fn apply_fixed_addresses(&self, plan: &mut NetworkPlan) -> Result<(), NetworkError> {
        let Some(fixed) = self.fixed.get(&plan.alloc_id) else { return Ok(()) };
        let Attachment::Bridge { offset, v4, v6, .. } = &mut plan.attachment else { return Ok(()) };
        let failed = |reason: String| NetworkError::Link {
            name: INTERFACE.to_owned(),
            action: "assign the requested address",
            source: io::Error::other(reason),
        };
        if let Some(wanted) = self.fixed_offset(fixed).map_err(failed)? {
            *offset = wanted;
            (*v4, *v6) = self.leases.pool.addresses(wanted);
        }
        if fixed.mac.is_some_and(|mac| mac.starts_with(&OWN_MAC_PREFIX)) {
            return Err(failed("MAC addresses that start with 02:73 are reserved".to_owned()));
        }
        for (id, alloc) in &self.allocs {
            let mac = self.fixed.get(id).and_then(|other| other.mac);
            let address = match alloc.plan.address() {
                Some(address) if address == v4.address => address.to_string(),
                Some(_) if mac.is_some() && mac == fixed.mac => "the MAC address".to_owned(),
                Some(_) | None => continue,
            };
            return Err(failed(format!(
                "{address} is in use by alloc {id}; hint: choose another address, or stop that \
                 allocation"
            )));
        }
        match self.endpoints.ledger.user(v4.address.into()) {
            Some(user) => Err(failed(format!(
                "{} is in use by {}; hint: choose another address",
                v4.address, user.replica.name
            ))),
            None => Ok(()),
        }
    }

    /// Makes the allocation send an ARP request, which corrects the entries that its neighbours
    /// have for a previous holder of its address.
    pub(super) fn announce_fixed_address(&self, plan: &NetworkPlan) {
        let Attachment::Bridge { netns: name, v4, .. } = &plan.attachment else { return };
        if !self.fixed.contains_key(&plan.alloc_id) {
            return;
        }
        let target = (v4.gateway, rules::PROBE_PORT);
        let send = move || UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?.send_to(&[], target);
        let sent = netns::open(&self.netns_path(name)).and_then(|own| netns::inside(own, send));
        if let Err(error) = sent {
            tracing::debug!(%error, "network: failed to announce a fixed address");
        }
    }
}

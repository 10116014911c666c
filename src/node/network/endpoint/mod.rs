//! Gives each replica of a project addresses that outlive its allocations, and Docker's resolver
//! address.
//!
//! A successor that starts after its predecessor's teardown is assigned the kept addresses. One that
//! starts earlier gets addresses of its own, and takes the kept ones over in two steps:
//!
//! ```text
//! Waiting ──the ports move──▶ Receiving ──teardown of the holder──▶ Held
//! ```
//!
//! The successor has a kept address on its loopback from the start, and answers no ARP request for
//! it. While it is `Receiving`, the holder passes it the packets of new TCP connections unchanged,
//! and it replies directly. No connection depends on state in the holder, so none breaks when the
//! address moves.
//!
//! The rest of the node knows an allocation only by the address in its plan. Rules inside the
//! namespace translate between that and the container's main address.

pub mod conflict;
pub(crate) mod ledger;
pub(crate) mod namespace;
pub mod sockets;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use serde::{Deserialize, Serialize};
use stead_model::endpoint::{Endpoint, IpNet, Lan};

use crate::NetworkConfig;

/// Address of Docker's embedded resolver.
pub const RESOLVER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);

/// A replica of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replica {
    /// Namespace of the job and of its networks.
    pub namespace: String,
    /// ID of the job.
    pub job_id: String,
    /// Name of the allocations, which has the group and the index.
    pub name: String,
}

/// The addresses that an allocation needs.
#[derive(Debug, Clone, Default)]
pub struct EndpointRequest {
    /// The owner of the addresses.
    pub replica: Replica,
    /// The networks that have subnets.
    pub endpoint: Endpoint,
    /// Whether it is also in a network without a subnet.
    pub uses_node_subnet: bool,
    /// Whether [`RESOLVER`] leads to [`sockets::listen`] instead of the gateway.
    pub has_own_resolver: bool,
}

/// Progress of the takeover of a kept address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Tenure {
    Waiting,
    Receiving,
    Held,
}

/// An allocation's address in one subnet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lease {
    /// Empty in the node's subnet.
    pub(crate) network: String,
    pub(crate) subnet: IpNet,
    pub(crate) gateway: IpAddr,
    /// The replica's address.
    pub(crate) kept: IpAddr,
    /// Differs from `kept` if the allocation started beside its predecessor.
    pub(crate) own: IpAddr,
    pub(crate) tenure: Tenure,
    pub(crate) lan: Option<LanLink>,
}

/// A macvlan or ipvlan link in a namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LanLink {
    pub(crate) name: String,
    pub(crate) lan: Lan,
    pub(crate) mac: Option<[u8; 6]>,
    pub(crate) is_default_route: bool,
}

/// The addresses of an allocation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    pub(crate) replica: Replica,
    /// Greater for a later allocation.
    pub(crate) sequence: u64,
    pub(crate) node: Lease,
    pub(crate) others: Vec<Lease>,
    pub(crate) uses_node_subnet: bool,
    /// See [`EndpointRequest::has_own_resolver`].
    pub has_own_resolver: bool,
}

impl Assignment {
    pub(crate) fn leases(&self) -> impl Iterator<Item = &Lease> {
        std::iter::once(&self.node).chain(&self.others)
    }

    pub(crate) fn leases_mut(&mut self) -> impl Iterator<Item = &mut Lease> {
        std::iter::once(&mut self.node).chain(&mut self.others)
    }

    pub(crate) fn on_bridge(&self) -> impl Iterator<Item = &Lease> {
        self.leases().filter(|lease| lease.lan.is_none())
    }

    /// Returns the lease that published ports lead to.
    pub(crate) fn main(&self) -> &Lease {
        let first = self.on_bridge().skip(1).find(|lease| lease.kept.is_ipv4());
        first.filter(|_| !self.uses_node_subnet).unwrap_or(&self.node)
    }

    /// Returns the address of the container's hostname.
    pub fn address(&self) -> IpAddr {
        let is_on_bridge = self.uses_node_subnet || *self.main() != self.node;
        let on_lan = self.others.iter().find(|lease| !is_on_bridge && lease.kept.is_ipv4());
        on_lan.unwrap_or_else(|| self.main()).kept
    }

    /// Returns the replica's addresses in `network`.
    pub fn addresses_in(&self, network: &str) -> Vec<IpAddr> {
        let leases = self.others.iter().filter(|lease| lease.network == network);
        let mut found: Vec<IpAddr> = leases.map(|lease| lease.kept).collect();
        if !found.iter().any(IpAddr::is_ipv4) {
            found.push(self.node.kept);
        }
        found
    }

    /// Returns the IPv4 gateway and prefix length of `network`.
    #[doc(hidden)]
    pub fn gateway_in(&self, network: &str) -> (IpAddr, u8) {
        let own = self.others.iter().find(|it| it.network == network && it.kept.is_ipv4());
        let lease = own.unwrap_or(&self.node);
        (lease.gateway, lease.subnet.prefix_len())
    }

    /// Returns every address in the namespace that stead has assigned.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.leases().flat_map(|lease| [lease.kept, lease.own])
    }
}

/// Reads the assignments that the previous agent has left, by allocation ID.
pub fn recorded(config: &NetworkConfig) -> BTreeMap<String, Assignment> {
    load(config).allocs
}

pub(crate) fn load(config: &NetworkConfig) -> ledger::Ledger {
    let bytes = std::fs::read(config.endpoints_file()).unwrap_or_default();
    stead_sys::json::from_slice(&bytes).unwrap_or_default()
}

/// Does not sync, because the namespaces do not survive a reboot either.
pub(crate) fn save(config: &NetworkConfig, ledger: &ledger::Ledger) -> std::io::Result<()> {
    let path = config.endpoints_file();
    let temporary = path.with_extension("new");
    std::fs::write(&temporary, serde_json::to_vec(ledger)?)?;
    std::fs::rename(temporary, path)
}

//! Lets the ingress close the ports of allocations to hosts outside the cluster.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use stead_model::Allocation;
use stead_network::NetworkError;
use stead_network::protection::ProtectionChange;

use super::ClientEndpoint;
use crate::alloc::mixed;

impl ClientEndpoint {
    /// Returns the node's allocations, as last received from the servers.
    pub fn assigned_allocs(&self) -> Vec<Arc<Allocation>> {
        self.handles.borrow().values().map(|it| Arc::clone(&it.snapshot.borrow().alloc)).collect()
    }

    /// Protects `ports` from the next setup of the allocation's network on. `nodes` reach them.
    pub async fn protect_ports(
        &self,
        alloc: &Allocation,
        ports: BTreeSet<u16>,
        nodes: BTreeSet<IpAddr>,
    ) -> Result<(), NetworkError> {
        let Some(network) = self.client.networks.get().await? else { return Ok(()) };
        let mut change = ProtectionChange::default();
        change.nodes = nodes;
        change.added.extend(mixed::host_part(alloc).map(|it| (it.id.to_string(), ports.clone())));
        change.added.insert(alloc.id.to_string(), ports);
        network.protect(change).await.map(drop)
    }

    /// Changes the protection of existing networks, and returns the ports that have it.
    pub async fn change_protection(
        &self,
        mut change: ProtectionChange,
    ) -> Result<BTreeSet<u16>, NetworkError> {
        let Some(network) = self.client.networks.opened().await else { return Ok(BTreeSet::new()) };
        for (id, ports) in change.replaced.clone() {
            change.replaced.insert(mixed::host_part_id(&id), ports);
        }
        network.protect(change).await
    }
}

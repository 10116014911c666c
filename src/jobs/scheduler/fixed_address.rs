//! Keeps two versions of a group from having the same fixed address at once.
//!
//! A node orders its own allocations, but a LAN also connects those of different nodes.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::sync::Arc;

use stead_model::cni::{self, NetworkInfo};
use stead_model::{AllocMetric, Allocation, NodeStatus, TaskGroup};

use super::generic::PlanBuilder;
use super::reconcile::PlaceRequest;

/// Returns the addresses that the group requests, in a CNI network or on the bridge.
fn requested_addresses(group: &TaskGroup) -> BTreeSet<String> {
    let mut addresses = cni::requested_addresses(group);
    addresses.extend(stead_model::fixed_address::written(group).map(|(_, text)| text.to_owned()));
    addresses
}

impl PlanBuilder<'_> {
    /// Returns a predecessor of `place` that still runs with an address of `group`. `replaced` is
    /// the allocation that the placement would stop.
    pub(crate) fn address_holder(
        &self,
        place: &PlaceRequest,
        group: &TaskGroup,
        replaced: Option<&Arc<Allocation>>,
    ) -> Option<Arc<Allocation>> {
        cni::network_name(group.network_mode())?;
        let holds = |old: &Allocation| {
            let node = self.input.lookup.node(&old.node_id);
            let node = node.filter(|node| node.status == NodeStatus::Ready);
            let Some((node, running)) = node.zip(old.group()) else { return false };
            // The addresses behind a node mean nothing on another node.
            let is_local = NetworkInfo::of(running, &node).is_some_and(|info| info.is_routed);
            !is_local && cni::shared_address(running, group, &node).is_some()
        };
        let is_stopping = |old: &&Arc<Allocation>| {
            old.name == place.name && (old.is_server_terminal() || self.placer.has_left(&old.id))
        };
        let mut candidates = self.input.allocs.iter().filter(is_stopping).chain(replaced);
        candidates.find(|old| !old.is_client_terminal() && holds(old)).cloned()
    }

    /// Fails if a canary would have the address of the allocation that it is to replace.
    pub(crate) fn check_canary_address(
        &self,
        place: &PlaceRequest,
        group: &TaskGroup,
    ) -> Result<(), Box<AllocMetric>> {
        let mut wanted = requested_addresses(group);
        // With any other variable, the address can differ between nodes or allocations.
        wanted.retain(|address| !address.replace("${NOMAD_ALLOC_INDEX}", "").contains("${"));
        if wanted.is_empty() {
            return Ok(());
        }
        let running = self.input.allocs.iter().filter(|old| {
            old.name == place.name && !old.is_terminal() && !self.placer.has_left(&old.id)
        });
        let mut held = running.filter_map(|old| old.group()).flat_map(requested_addresses);
        let Some(address) = held.find(|address| wanted.contains(address)) else { return Ok(()) };
        let reason = format!(
            "network: a canary cannot share address {address} with the running allocation; set \
             `canary = 0`"
        );
        let mut metrics = AllocMetric::default();
        metrics.dimension_exhausted.insert(reason, 1);
        Err(Box::new(metrics))
    }
}

//! Moves published ports from one allocation to its successor without refusing a connection.
//!
//! One nftables transaction changes the DNAT targets. Conntrack keeps established connections with
//! the predecessor. The reserved sockets are passed on instead of being bound again, so the userland
//! proxy also accepts connections throughout.

use std::collections::BTreeSet;

use super::{Actor, log};
use crate::error::NetworkError;
use crate::plan::PlanError;
use crate::port_reservation::ReservedPort;
use crate::types::{BindScope, NetworkPlan, NetworkRequest, PlannedPort};
use crate::{NetworkStatus, connections, netns, plan, proxy, rules};

/// Whether both ports use the same number and protocol, on any address.
pub(super) fn is_same_port(one: &PlannedPort, other: &PlannedPort) -> bool {
    one.host_port == other.host_port
        && one.protocols.each().iter().any(|protocol| other.protocols.each().contains(protocol))
}

/// Returns a copy of `plan` with only the ports for which `is_kept` is true.
fn with_ports(plan: &NetworkPlan, is_kept: impl Fn(&PlannedPort) -> bool) -> NetworkPlan {
    let mut plan = plan.clone();
    plan.ports.retain(is_kept);
    plan
}

/// Removes from each recovered plan the ports that a later one has taken over. The journal still
/// lists them for both.
pub(super) fn resolve_moved_ports(plans: &mut [NetworkPlan]) {
    let mut later = crate::ports::Ports::default();
    for plan in plans.iter_mut().rev().filter(|plan| plan.address().is_some()) {
        plan.ports.retain(|port| {
            let mut protocols = port.protocols.each().iter();
            protocols.all(|protocol| later.owner(*protocol, port.host_port, &port.scope).is_none())
        });
        later.claim(plan);
    }
}

/// Sockets for the ports that an allocation gains.
#[derive(Default)]
struct Bound {
    reserved: Vec<ReservedPort>,
    /// Addresses to bind again later, one plan for each.
    postponed: Vec<NetworkPlan>,
}

impl Actor {
    /// Publishes exactly the ports of `request`, taking those that `from` has.
    pub(super) fn move_ports(
        &mut self,
        request: &NetworkRequest,
        from: &str,
    ) -> Result<NetworkStatus, NetworkError> {
        let id = &request.alloc_id;
        let Some(before) = self.allocs.get(id).map(|alloc| alloc.plan.clone()) else {
            return self.set_up(request);
        };
        let is_requested = |port: &PlannedPort| request.ports.iter().any(|p| p.label == port.label);
        let mut after = with_ports(&before, is_requested);
        let previous = self.allocs.get(from).map(|alloc| alloc.plan.clone());
        let held = previous.as_ref().map_or(&[][..], |plan| &plan.ports);
        let (gained, bound) = self.acquire(request, &before, from, held)?;
        after.ports.extend(gained.ports.iter().cloned());
        if after == before {
            return Ok(self.status(&after, false));
        }
        let remains = |port: &PlannedPort| !gained.ports.iter().any(|new| is_same_port(new, port));
        let remaining = previous.as_ref().map(|plan| with_ports(plan, remains));
        // The filter must cover the new addresses before they lead anywhere.
        self.sync_filter(Some(&after))?;
        let old: Vec<NetworkPlan> = previous.into_iter().chain([before]).collect();
        let new: Vec<NetworkPlan> = remaining.into_iter().chain([after.clone()]).collect();
        self.replace_plans(&old, &new)?;
        self.move_relays(&new, &gained, from);
        for plan in bound.postponed {
            self.schedule_reserve_retry(plan);
        }
        self.serve_reserved(&gained, bound.reserved).unwrap_or_else(|error| log(&error));
        self.sync_filter(None).unwrap_or_else(|error| log(&error));
        self.schedule_flush(&gained);
        self.watch_listeners(id);
        Ok(self.status(&after, false))
    }

    /// Fails if [`Self::move_ports`] would find a port in use. Changes nothing.
    pub(super) fn check_ports(
        &mut self,
        request: &NetworkRequest,
        from: &str,
    ) -> Result<(), NetworkError> {
        let plan_of = |id: &str| self.allocs.get(id).map(|alloc| alloc.plan.clone());
        let Some(plan) = plan_of(&request.alloc_id) else { return Ok(()) };
        let held = plan_of(from).map(|plan| plan.ports).unwrap_or_default();
        self.acquire(request, &plan, from, &held).map(drop)
    }

    /// Plans and binds the ports of `request` that `plan` lacks. `held` are the ports of `from`.
    fn acquire(
        &mut self,
        request: &NetworkRequest,
        plan: &NetworkPlan,
        from: &str,
        held: &[PlannedPort],
    ) -> Result<(NetworkPlan, Bound), NetworkError> {
        let leases = self.leases.ports.clone();
        self.leases.ports.release(from);
        let gained = self.plan_gained(request, plan, held);
        self.leases.ports = leases;
        let mut gained = gained?;
        let bound = self.bind_gained(&mut gained, from, held)?;
        Ok((gained, bound))
    }

    /// Plans the ports of `request` that `plan` lacks. `held` are the predecessor's.
    fn plan_gained(
        &mut self,
        request: &NetworkRequest,
        plan: &NetworkPlan,
        held: &[PlannedPort],
    ) -> Result<NetworkPlan, NetworkError> {
        let mut gained = with_ports(plan, |_| false);
        let missing =
            request.ports.iter().filter(|p| plan.ports.iter().all(|o| o.label != p.label));
        for requested in missing.filter(|_| plan.address().is_some()) {
            let port =
                plan::additional_port(requested, &gained, &self.leases, &self.config.settings);
            let port = port.map_err(NetworkError::Plan)?;
            // Start from the predecessor's addresses, which only appear to be in use.
            let inherited = held.iter().find(|old| is_same_port(old, &port));
            let scope = inherited.map_or_else(|| port.scope.clone(), |old| old.scope.clone());
            let index = gained.ports.len();
            gained.ports.push(PlannedPort { scope, ..port.clone() });
            let scope = self.scope(&gained, index, true).unwrap_or(port.scope);
            for protocol in port.protocols.each() {
                if let Some(owner) = self.leases.ports.owner(*protocol, port.host_port, &scope) {
                    return Err(NetworkError::Plan(PlanError::PortTaken {
                        label: port.label,
                        port: port.host_port,
                        protocol: *protocol,
                        owner: owner.to_owned(),
                    }));
                }
            }
            gained.ports[index].scope = scope;
        }
        Ok(gained)
    }

    /// Binds the addresses of `gained` for which `from` has no socket.
    fn bind_gained(
        &self,
        gained: &mut NetworkPlan,
        from: &str,
        held: &[PlannedPort],
    ) -> Result<Bound, NetworkError> {
        let mut bound = Bound::default();
        for single in gained.each_address() {
            if self.relays.iter().any(|relay| relay.alloc_id == from && relay.serves(&single)) {
                continue;
            }
            let error = match self.bind(&single) {
                Ok(reserved) => {
                    bound.reserved.extend(reserved);
                    continue;
                }
                Err(error) => error,
            };
            let Some(port) = single.ports.first() else { continue };
            let is_foreign =
                matches!(&error, NetworkError::PortHeld { holder, .. } if !holder.is_own());
            let is_skipped = match &port.scope {
                BindScope::At(addresses) if is_foreign => {
                    addresses.iter().any(|address| gained.leave_loopback(port.host_port, *address))
                }
                BindScope::At(_) | BindScope::Every => false,
            };
            if is_skipped {
                continue;
            }
            // The predecessor's sockets for other addresses can be in the way until they close.
            if !held.iter().any(|old| is_same_port(old, port)) {
                return Err(error);
            }
            bound.postponed.push(single);
        }
        Ok(bound)
    }

    /// Replaces the plans `old` with `new` in one transaction, or changes nothing.
    fn replace_plans(
        &mut self,
        old: &[NetworkPlan],
        new: &[NetworkPlan],
    ) -> Result<(), NetworkError> {
        let before = self.installed_elements(old);
        // The successor's listeners decide whether its new ports get IPv6 elements.
        if let Some(successor) = new.last() {
            self.read_listeners(successor);
        }
        let after = self.installed_elements(new);
        self.store_plans(new);
        if self.nftables.exchange(&before, &after).is_ok() {
            return Ok(());
        }
        // The table may have been deleted. Rebuild it from the plans.
        self.replace_table(None).inspect_err(|_| self.store_plans(old))
    }

    fn installed_elements(&self, plans: &[NetworkPlan]) -> BTreeSet<rules::Element> {
        let elements = plans.iter().flat_map(rules::elements);
        elements.filter(|element| !self.ipv4_only.withholds(element)).collect()
    }

    fn store_plans(&mut self, plans: &[NetworkPlan]) {
        for plan in plans {
            self.leases.ports.release(&plan.alloc_id);
            self.leases.ports.claim(plan);
            if let Some(alloc) = self.allocs.get_mut(&plan.alloc_id) {
                alloc.plan = plan.clone();
            }
        }
    }

    /// Passes the sockets of `from` on to the plan `gained`, and closes those that none of `plans`
    /// has a port for.
    fn move_relays(&mut self, plans: &[NetworkPlan], gained: &NetworkPlan, from: &str) {
        let is_dropped = |alloc_id: &str, number: u16| {
            let plan = plans.iter().find(|plan| plan.alloc_id == alloc_id);
            plan.is_some_and(|plan| plan.ports.iter().all(|port| port.host_port != number))
        };
        self.unreserved.retain(|plan| {
            !plan.ports.iter().any(|port| is_dropped(&plan.alloc_id, port.host_port))
        });
        let (dropped, kept): (Vec<proxy::Relay>, _) = std::mem::take(&mut self.relays)
            .into_iter()
            .partition(|relay| is_dropped(&relay.alloc_id, relay.port()));
        self.relays = kept;
        let tasks = self.port_tasks_of(&gained.alloc_id);
        let singles = gained.each_address();
        for relay in dropped {
            match singles.iter().find(|single| relay.alloc_id == from && relay.serves(single)) {
                Some(single) => self.relays.extend(relay.pass_on(single, &tasks)),
                None => relay.close(),
            }
        }
    }

    /// Counts the open TCP connections that other hosts or allocations have made to an allocation.
    pub(super) fn inbound_connections(&self, alloc_id: &str) -> Result<usize, NetworkError> {
        let Some(name) = self.allocs.get(alloc_id).and_then(|alloc| alloc.plan.netns()) else {
            return Ok(0);
        };
        let counted = netns::open(&self.netns_path(name))
            .and_then(|namespace| netns::inside(namespace, connections::count_inbound));
        counted.map_err(|source| NetworkError::Namespace {
            name: name.to_owned(),
            action: "list the connections of",
            source,
        })
    }
}

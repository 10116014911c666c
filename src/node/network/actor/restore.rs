//! Recovers the networks created by a previous agent, and keeps port reservations current.

use std::time::{Duration, Instant};

use stead_sys::clock;

use super::handover::resolve_moved_ports;
use super::{Actor, Alloc, log};
use crate::error::NetworkError;
use crate::link::Link;
use crate::port_reservation::{self, ReservedPort};
use crate::types::{Attachment, NetworkPlan, PortBindings};
use crate::{Restored, netns, rules};

/// Retry interval for a port that another process has bound. The kernel has no notification for a
/// freed port.
const RESERVE_RETRY_INTERVAL: Duration = Duration::from_secs(2);

impl Actor {
    /// Recovers the networks in `plans` and removes orphaned namespaces and links.
    pub(crate) fn restore(
        &mut self,
        mut plans: Vec<NetworkPlan>,
    ) -> Result<Restored, NetworkError> {
        resolve_moved_ports(&mut plans);
        let mut restored = Restored::default();
        for plan in plans {
            let id = plan.alloc_id.clone();
            let exists =
                plan.netns().is_none_or(|name| netns::open(&self.netns_path(name)).is_ok());
            if exists && self.leases.take(&plan) {
                restored.adopted.push(id.clone());
                self.allocs.insert(id, Alloc { plan, ports: None, is_new: false });
            } else {
                // The address may be a fixed one, which the allocation will request again.
                if let Attachment::Bridge { offset, .. } = plan.attachment {
                    self.leases.pool.avoid(offset);
                }
                restored.missing.push(id);
            }
        }
        let bridged = self.allocs.values().any(|alloc| alloc.plan.address().is_some());
        // Never clean up a network that another agent owns.
        if self.may_clean() {
            self.restore_endpoints();
            self.remove_leftovers(&mut restored);
            let table = rules::table_name(&self.config.bridge);
            if !bridged && let Err(source) = self.nftables.delete(&table) {
                let action = "delete the stale table";
                restored.failures.push(NetworkError::Rules { table, action, source });
            }
        }
        self.restore_exposure().unwrap_or_else(|error| log(&error));
        if bridged {
            self.restore_listeners();
            self.lock_bridge()?;
            self.repair_all();
            self.reserve_recovered_ports(&mut restored);
            self.probe_forwarding();
            self.probe_dns();
        }
        // Stops the interim process, if there is one.
        std::fs::remove_file(self.config.interim_file()).unwrap_or_default();
        Ok(restored)
    }

    /// Returns whether this agent can lock the bridge and therefore remove leftovers.
    pub(super) fn may_clean(&mut self) -> bool {
        nix::unistd::geteuid().is_root() && self.lock_bridge().is_ok()
    }

    pub(super) fn remove_leftovers(&mut self, restored: &mut Restored) {
        let directory = self.config.netns_dir();
        let names = netns::names(&directory).unwrap_or_else(|source| {
            let name = directory.display().to_string();
            restored.failures.push(NetworkError::Namespace { name, action: "list", source });
            Vec::new()
        });
        for name in names {
            if !self.allocs.values().any(|alloc| alloc.plan.netns() == Some(&name)) {
                match self.delete_namespace(&name) {
                    Ok(()) => restored.removed.push(name),
                    Err(error) => restored.failures.push(error),
                }
            }
        }
        for name in self.orphaned_links() {
            match self.links.delete(&name) {
                Ok(()) => restored.removed.push(name),
                Err(source) => {
                    let action = "delete the orphaned link";
                    restored.failures.push(NetworkError::Link { name, action, source });
                }
            }
        }
    }

    /// Returns the bridge's `vs…` ports that belong to no allocation.
    fn orphaned_links(&mut self) -> Vec<String> {
        let links = self.links.all().unwrap_or_default();
        let bridge = links.iter().find(|link| link.name == self.config.bridge).map(|l| l.index);
        let is_used = |link: &Link| {
            self.allocs.values().any(|alloc| {
                matches!(&alloc.plan.attachment, Attachment::Bridge { veth, .. } if *veth == link.name)
            })
        };
        let ours = |link: &&Link| link.master == bridge && link.name.starts_with("vs");
        let mut found = Vec::new();
        if bridge.is_some() {
            found.extend(links.iter().filter(ours).filter(|l| !is_used(l)).map(|l| l.name.clone()));
        }
        found
    }

    /// Reserves the recovered allocations' ports. Another process may have bound one while no agent
    /// was running. DNAT still redirects incoming traffic, so the allocation keeps running, the
    /// conflict is reported and the bind is retried.
    pub(super) fn reserve_recovered_ports(&mut self, restored: &mut Restored) {
        let plans = self.allocs.values().flat_map(|alloc| alloc.plan.each_address());
        for plan in plans.collect::<Vec<_>>() {
            if let Err(error) = self.reserve_additional(&plan) {
                restored.unheld.push((plan.alloc_id.clone(), error));
                self.schedule_reserve_retry(plan);
            }
        }
    }

    /// Reserves the ports of `plan` in addition to those the allocation already has.
    fn reserve_additional(&mut self, plan: &NetworkPlan) -> Result<(), NetworkError> {
        if plan.address().is_none() || plan.ports.is_empty() {
            return Ok(());
        }
        let reserved = self.bind(plan)?;
        self.serve_reserved(plan, reserved)
    }

    pub(super) fn schedule_reserve_retry(&mut self, plan: NetworkPlan) {
        if !self.unreserved.contains(&plan) {
            self.unreserved.push(plan);
        }
        self.reserve_retry_at.get_or_insert_with(|| clock::monotonic() + RESERVE_RETRY_INTERVAL);
    }

    /// Retries the failed reservations if the retry is due.
    pub(super) fn retry_reservations(&mut self, now: Instant) {
        if self.reserve_retry_at.take_if(|due| *due <= now).is_none() {
            return;
        }
        for plan in std::mem::take(&mut self.unreserved) {
            match port_reservation::bind_all(&plan, self.with_v6) {
                Ok(reserved) => match self.serve_reserved(&plan, reserved) {
                    Ok(()) => {
                        tracing::info!(alloc = %plan.alloc_id, "reserved a published port that was previously in use");
                    }
                    Err(error) => log(&error),
                },
                Err(_) => self.schedule_reserve_retry(plan),
            }
        }
    }

    pub(super) fn serve_reserved(
        &mut self,
        plan: &NetworkPlan,
        reserved: Vec<ReservedPort>,
    ) -> Result<(), NetworkError> {
        let tasks = self.port_tasks_of(&plan.alloc_id);
        self.serve_ports(plan, reserved, &tasks)
    }

    /// Publishes ports on the node's current addresses without interrupting existing connections.
    /// Returns the ports that are already in use.
    pub(super) fn follow(
        &mut self,
        published: &[PortBindings],
    ) -> Result<Vec<(String, NetworkError)>, NetworkError> {
        let mut moved = Vec::new();
        for bindings in published {
            let Some(alloc) = self.allocs.get_mut(&bindings.alloc_id) else { continue };
            if let Some(gained) = alloc.plan.follow(bindings, &self.config.settings) {
                self.leases.ports.release(&bindings.alloc_id);
                self.leases.ports.claim(&alloc.plan);
                moved.push(gained);
            }
        }
        self.publish_gained(&moved)
    }

    /// Rebuilds the table and reserves the addresses that plans have gained. Returns the ports that
    /// are already in use.
    pub(super) fn publish_gained(
        &mut self,
        moved: &[NetworkPlan],
    ) -> Result<Vec<(String, NetworkError)>, NetworkError> {
        if moved.is_empty() {
            return Ok(Vec::new());
        }
        let replaced = self.replace_table(None);
        let each = moved.iter().flat_map(NetworkPlan::each_address);
        let reserve = |plan: NetworkPlan| match self.reserve_additional(&plan) {
            // The node had this address before, and this agent's socket is still bound.
            Err(NetworkError::PortHeld { holder, .. }) if holder.is_own() => None,
            Err(error) => {
                let conflict = (plan.alloc_id.clone(), error);
                self.schedule_reserve_retry(plan);
                Some(conflict)
            }
            Ok(()) => None,
        };
        let conflict = each.filter_map(reserve).collect();
        replaced.map(|()| conflict)
    }
}

//! Removes networks. Teardown continues after failures, reports all of them, and is safe without a
//! prior setup.

use std::time::Instant;

use stead_sys::clock;

use super::dns::{DnsReachability, ProbeState};
use super::{Actor, Alloc, LINK_REMOVAL_GRACE, SOCKET_CLOSE_TIMEOUT, bridge, log};
use crate::error::NetworkError;
use crate::types::{Attachment, NetworkPlan};
use crate::{dns, iptables, netns, plan, rules};

impl Actor {
    pub(super) fn tear_down(&mut self, alloc_id: &str) -> Result<(), NetworkError> {
        self.unreserved.retain(|plan| plan.alloc_id != alloc_id);
        self.fixed.remove(alloc_id);
        self.repair.with_default_mac.remove(alloc_id);
        self.docker_bridge.host_users.remove(alloc_id);
        self.relays.retain(|relay| relay.alloc_id != alloc_id);
        let released = self.release_endpoint(alloc_id);
        let failures = match self.allocs.remove(alloc_id) {
            Some(alloc) => {
                let Alloc { plan, ports, is_new } = alloc;
                if let Some(ports) = ports {
                    self.runtime.block_on(ports.shutdown(SOCKET_CLOSE_TIMEOUT));
                }
                let failures = self.remove_resources(&plan);
                if failures.is_empty() {
                    self.leases.release(&plan);
                } else {
                    // Keep the leases until a later teardown succeeds.
                    self.allocs.insert(plan.alloc_id.clone(), Alloc { plan, ports: None, is_new });
                }
                failures
            }
            None => self.remove_unknown(alloc_id),
        };
        self.sync_pool(released.map(|it| it.node.kept));
        if failures.is_empty() {
            self.forget_exposure(alloc_id);
            self.forget_host_tasks(alloc_id);
            self.leave_networks(alloc_id);
            return Ok(());
        }
        Err(NetworkError::Teardown { alloc_id: alloc_id.to_owned(), failures })
    }

    /// Removes everything [`Self::set_up`] created, except the leases and sockets.
    pub(super) fn remove_resources(&mut self, plan: &NetworkPlan) -> Vec<NetworkError> {
        let mut failures = Vec::new();
        let mut elements = rules::elements(plan);
        elements.retain(|element| !self.ipv4_only.withholds(element));
        self.ipv4_only.remove(plan);
        if self.nftables.remove(&elements).is_err() {
            // Deleting a missing element fails the transaction. Rebuild the table from the plans.
            failures.extend(self.replace_table(None).err());
        }
        if let Some(name) = plan.netns() {
            failures.extend(self.delete_namespace(name).err());
        }
        self.schedule_flush(plan);
        if let Attachment::Bridge { veth, .. } = &plan.attachment {
            self.lingering.push((clock::monotonic() + LINK_REMOVAL_GRACE, veth.clone()));
        }
        failures
    }

    /// Removes anything left by an allocation that this actor has no record of.
    pub(super) fn remove_unknown(&mut self, alloc_id: &str) -> Vec<NetworkError> {
        let Ok(name) = plan::checked_id(alloc_id) else { return Vec::new() };
        let mut failures = Vec::new();
        failures.extend(self.delete_namespace(&name).err());
        let veth = plan::veth_name(&name);
        if let Err(source) = self.links.delete(&veth) {
            failures.push(NetworkError::Link { name: veth, action: "delete", source });
        }
        failures
    }

    pub(super) fn delete_namespace(&self, name: &str) -> Result<(), NetworkError> {
        netns::delete(&self.netns_path(name)).map_err(|source| NetworkError::Namespace {
            name: name.to_owned(),
            action: "delete",
            source,
        })
    }

    /// Deletes veth links that outlived their namespace's removal. The kernel normally does so
    /// within milliseconds, but a stuck process keeps the namespace and its address alive.
    pub(super) fn remove_lingering(&mut self, now: Instant) {
        let links = &mut self.links;
        self.lingering.retain(|(due, name)| {
            if *due > now {
                return true;
            }
            if let Err(source) = links.delete(name) {
                log(&NetworkError::Link { name: name.clone(), action: "delete", source });
            }
            false
        });
    }

    /// With `will_restart`, forwarding that stays on for other programs also stays restricted.
    pub(super) fn remove_all(&mut self, will_restart: bool) -> Result<(), NetworkError> {
        let users = self.allocs.len().max(self.docker_bridge.host_users.len());
        let users = users.max(self.host_tasks.allocs.len());
        if users > 0 {
            return Err(NetworkError::InUse(users));
        }
        (self.spare, self.spare_due) = (None, None);
        if !self.may_clean() {
            // The bridge and table are not owned by this agent.
            return self.remove_filter();
        }
        if let Some(tasks) = self.watching.take() {
            self.runtime.block_on(tasks.shutdown(SOCKET_CLOSE_TIMEOUT));
        }
        (self.bridge, self.repair.mtu, self.repair.sysctls) = (None, None, None);
        self.set_dns_redirect(None);
        let mut failures = Vec::new();
        for (_, name) in std::mem::take(&mut self.lingering) {
            if let Err(source) = self.links.delete(&name) {
                failures.push(NetworkError::Link { name, action: "delete", source });
            }
        }
        let name = &self.config.bridge;
        for table in [rules::table_name(name), dns::own_table_name(name)] {
            if let Err(source) = self.nftables.delete(&table) {
                failures.push(NetworkError::Rules { table, action: "delete", source });
            }
        }
        (self.dns, self.dns_probe) = (DnsReachability::default(), ProbeState::default());
        let remembers = will_restart && self.restricts_forwarding();
        let Self { config, links, sysctls, .. } = self;
        iptables::withdraw(&config.bridge);
        failures.extend(bridge(config).remove(links, sysctls, remembers));
        failures.extend(self.remove_filter().err());
        failures.extend(self.remove_isolation().err());
        let config = &self.config;
        std::fs::remove_file(config.endpoints_file()).unwrap_or_default();
        // Remove only empty directories, because another agent may share the runtime directory.
        for directory in [&config.netns_dir(), &config.runtime_dir] {
            std::fs::remove_dir(directory).unwrap_or_default();
        }
        if failures.is_empty() {
            return Ok(());
        }
        Err(NetworkError::Teardown { alloc_id: String::from("(none)"), failures })
    }
}

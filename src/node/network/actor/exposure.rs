//! Applies the audiences of ports: selects their addresses, follows the host's addresses, and keeps
//! the filter table current.
//!
//! The filter is updated before a port is published on an address. Nothing is watched or installed
//! until a port has an audience, a task is in the host's network or stead enables
//! forwarding.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::Weak;

use stead_model::exposure::{Audience, is_public};
use stead_sys::tasks::TaskSet;
use tokio::sync::watch;

use super::{Actor, SOCKET_CLOSE_TIMEOUT, log};
use crate::access::{AllocAccess, PortAccess};
use crate::error::NetworkError;
use crate::filter::{self, Entry, Filter, Set};
use crate::host_links::HostLink;
use crate::plan::PlanError;
use crate::protection::{Protection, ProtectionChange};
use crate::rules::Family;
use crate::sysctl::{self, Sysctls};
use crate::types::{Attachment, BindScope, NetworkPlan, PlannedPort, PortBindings};
use crate::{Exposure, dns, port_owner, port_reservation, watcher};

/// The sysctl that enables forwarding for each family.
pub(super) const FORWARDING: [(Family, &str); 2] =
    [(Family::V4, "net/ipv4/ip_forward"), (Family::V6, "net/ipv6/conf/all/forwarding")];

/// Audiences, the host's links, and the installed filter.
#[derive(Debug)]
pub(super) struct ExposureState {
    pub(super) safe_defaults: bool,
    /// Audiences by allocation ID. They apply once the allocation's network exists.
    access: BTreeMap<String, Vec<PortAccess>>,
    /// Addresses and ports that an allocation has left. Their sockets stay open until its teardown,
    /// so they stay filtered.
    retired: BTreeMap<String, BTreeSet<(IpAddr, u16)>>,
    /// The host's links without the bridge. Current while `watching` is set.
    links: Vec<HostLink>,
    /// The private IPv4 gateways of the projects' subnets, as current as `links`.
    gateways: Vec<IpAddr>,
    peers: watch::Receiver<Option<Vec<IpAddr>>>,
    /// The previous agent's peers, which apply until the servers respond.
    inherited_peers: Vec<IpAddr>,
    protection: Protection,
    /// Families for which stead enabled forwarding.
    restricted: Vec<Family>,
    /// `None` if the table is absent or its state is unknown.
    pub(super) installed: Option<Filter>,
    pub(super) watching: Option<TaskSet>,
}

impl ExposureState {
    pub(super) fn new(exposure: Exposure, sysctls: &Sysctls) -> Self {
        let Exposure { safe_defaults, allocs, peers, .. } = exposure;
        let changed = FORWARDING.iter().filter(|(_, key)| safe_defaults && sysctls.is_changed(key));
        let mut state = Self {
            safe_defaults,
            access: BTreeMap::new(),
            retired: BTreeMap::new(),
            links: Vec::new(),
            gateways: Vec::new(),
            peers,
            inherited_peers: Vec::new(),
            protection: Protection::default(),
            restricted: changed.map(|(family, _)| *family).collect(),
            installed: None,
            watching: None,
        };
        for access in allocs {
            state.set(access);
        }
        state
    }

    /// Sets audiences. A port that `access` omits keeps its audience, because it may still be
    /// published.
    pub(super) fn set(&mut self, mut access: AllocAccess) {
        let mut omitted = self.access.remove(&access.alloc_id).unwrap_or_default();
        omitted.retain(|old| access.ports.iter().all(|new| new.label != old.label));
        access.ports.extend(omitted);
        access.ports.retain(|port| port.audience != Audience::Unfiltered);
        if !access.ports.is_empty() {
            self.access.insert(access.alloc_id, access.ports);
        }
    }

    fn of(&self, alloc_id: &str, label: &str) -> Option<&PortAccess> {
        self.access.get(alloc_id)?.iter().find(|port| port.label == label)
    }

    /// Removes the ports whose addresses follow from their audience.
    pub(super) fn keep_unfiltered(&self, published: &mut [PortBindings]) {
        for PortBindings { alloc_id, ports } in published {
            ports.retain(|(label, _)| self.of(alloc_id, label).is_none());
        }
    }

    fn is_retired(&self, alloc_id: &str, address: IpAddr, port: u16) -> bool {
        self.retired.get(alloc_id).is_some_and(|retired| retired.contains(&(address, port)))
    }

    fn entries(&self, plan: &NetworkPlan) -> Vec<Entry> {
        let Some(ports) = self.access.get(&plan.alloc_id) else { return Vec::new() };
        if plan.attachment == Attachment::Host {
            return ports.iter().flat_map(|port| port.host_entries(&self.links)).collect();
        }
        let retired = self.retired.get(&plan.alloc_id).into_iter().flatten();
        let mut entries: Vec<Entry> =
            retired.map(|(address, port)| Entry::pair(Set::Private, *address, *port)).collect();
        for port in &plan.ports {
            let Some(access) = self.of(&plan.alloc_id, &port.label) else { continue };
            for address in listed(&port.scope) {
                let found = access.entries(*address, port.host_port, &self.links);
                if let [only] = port.protocols.each()
                    && found.iter().any(|it| it.set == Set::Private)
                {
                    entries.push(Entry::pair(Set::NotOpen(*only), *address, port.host_port));
                }
                entries.extend(found);
            }
        }
        entries
    }
}

fn listed(scope: &BindScope) -> &[IpAddr] {
    match scope {
        BindScope::Every => &[],
        BindScope::At(addresses) => addresses,
    }
}

impl Actor {
    /// Starts watching the host's addresses and the filter table, if not yet done.
    fn watch_host(&mut self) -> Result<(), NetworkError> {
        if self.exposure.watching.is_some() {
            return Ok(());
        }
        let failed = |source| NetworkError::Open { action: "watch the host's addresses", source };
        let tasks = TaskSet::new("address watcher", &self.stop);
        let (port, table) = (self.nftables.port().map_err(failed)?, self.config.filter_table());
        let own = watcher::OwnTable { port, table };
        let started = watcher::start_for_filter(&tasks, own, Weak::clone(&self.mailbox));
        if let Err(source) = started.and_then(|()| self.survey()) {
            tasks.stop_token().cancel();
            return Err(failed(source));
        }
        self.exposure.watching = Some(tasks);
        Ok(())
    }

    fn survey(&mut self) -> io::Result<()> {
        let mut links = self.links.survey()?;
        links.retain(|link| link.name != self.config.bridge);
        self.exposure.links = links;
        let gateways = self.endpoints.ledger.gateways().into_iter().map(|(address, _)| address);
        self.exposure.gateways = gateways.filter(|it| it.is_ipv4() && !is_public(*it)).collect();
        Ok(())
    }

    /// Replaces the addresses in a new plan with those of each port's audience.
    pub(super) fn scope_new(&mut self, plan: &mut NetworkPlan) -> Result<(), NetworkError> {
        if plan.address().is_none() || !self.exposure.access.contains_key(&plan.alloc_id) {
            return Ok(());
        }
        self.watch_host()?;
        for index in 0..plan.ports.len() {
            let Some(scope) = self.scope(plan, index, true) else { continue };
            let port = &plan.ports[index];
            for protocol in port.protocols.each() {
                if let Some(owner) = self.leases.ports.owner(*protocol, port.host_port, &scope) {
                    return Err(NetworkError::Plan(PlanError::PortTaken {
                        label: port.label.clone(),
                        port: port.host_port,
                        protocol: *protocol,
                        owner: owner.to_owned(),
                    }));
                }
            }
            plan.ports[index].scope = scope;
        }
        Ok(())
    }

    /// Returns the scope of a port of `plan`, without the optional addresses that are in use.
    /// `None` keeps the current scope.
    pub(super) fn scope(
        &self,
        plan: &NetworkPlan,
        index: usize,
        is_new: bool,
    ) -> Option<BindScope> {
        let port = plan.ports.get(index)?;
        let access = self.exposure.of(&plan.alloc_id, &port.label)?;
        let Attachment::Bridge { v4, v6, .. } = &plan.attachment else { return None };
        let is_claimed = |scope: &BindScope| {
            let owner = |protocol| self.leases.ports.owner(protocol, port.host_port, scope);
            let mut owners = port.protocols.each().iter().copied().filter_map(owner);
            let is_sibling = |(at, other): (usize, &PlannedPort)| {
                at != index
                    && super::handover::is_same_port(other, port)
                    && listed(scope).iter().any(|address| listed(&other.scope).contains(address))
            };
            owners.any(|owner| owner != plan.alloc_id)
                || plan.ports.iter().enumerate().any(is_sibling)
        };
        // The gateway's DNS ports are redirected to the agent.
        let is_dns = port.host_port == dns::PORT || self.config.dns_port == Some(port.host_port);
        let gateway = (!is_dns).then_some(IpAddr::V4(v4.gateway));
        let mut gateways: Vec<IpAddr> =
            gateway.into_iter().chain(v6.map(|v6| v6.gateway.into())).collect();
        gateways.extend(&self.exposure.gateways);
        let Some(mut addresses) = access.addresses(&self.exposure.links, &gateways) else {
            return (is_new || !is_claimed(&BindScope::Every)).then_some(BindScope::Every);
        };
        addresses.retain(|address| {
            let is_kept = (*address == access.host_ip || (is_new && access.requires(*address)))
                || listed(&port.scope).contains(address)
                || self.exposure.is_retired(&plan.alloc_id, *address, port.host_port);
            is_kept
                || (!is_claimed(&BindScope::At(vec![*address]))
                    && self.is_free(plan, port, *address, is_new))
        });
        Some(BindScope::At(addresses))
    }

    /// Returns whether no other program has bound `port` on `address`.
    fn is_free(
        &self,
        plan: &NetworkPlan,
        port: &PlannedPort,
        address: IpAddr,
        warns: bool,
    ) -> bool {
        let ports = vec![PlannedPort { scope: BindScope::At(vec![address]), ..port.clone() }];
        let candidate = NetworkPlan { ports, ..plan.clone() };
        let Err(failure) = port_reservation::bind_all(&candidate, self.with_v6) else {
            return true;
        };
        if warns {
            let holder = port_owner::find(failure.protocol, address, port.host_port);
            tracing::warn!(
                alloc = %plan.alloc_id, port = port.host_port, %address, %holder,
                "port is in use on one address; publishing it on the other addresses only"
            );
        }
        false
    }

    /// Recomputes the addresses of all ports. Returns, for each changed plan, the addresses that it
    /// has no sockets for. `has_sockets` is false while the networks are being recovered.
    fn rescope(&mut self, has_sockets: bool) -> Vec<NetworkPlan> {
        let mut gained = Vec::new();
        for id in self.exposure.access.keys().cloned().collect::<Vec<_>>() {
            let Some(mut plan) = self.allocs.get(&id).map(|alloc| alloc.plan.clone()) else {
                continue;
            };
            let mut added = None;
            for index in 0..plan.ports.len() {
                let scope = self.scope(&plan, index, false);
                let port = &mut plan.ports[index];
                let Some(scope) = scope.filter(|scope| *scope != port.scope) else { continue };
                let before = std::mem::replace(&mut port.scope, scope);
                let (before, now) = (listed(&before), listed(&port.scope));
                let retired = self.exposure.retired.entry(id.clone()).or_default();
                let left = before.iter().filter(|ip| has_sockets && !now.contains(ip));
                retired.extend(left.map(|address| (*address, port.host_port)));
                let mut fresh = now.to_vec();
                fresh.retain(|ip| !retired.remove(&(*ip, port.host_port)) && !before.contains(ip));
                let fresh = PlannedPort { scope: BindScope::At(fresh), ..port.clone() };
                added.get_or_insert_with(Vec::new).push(fresh);
            }
            let Some(ports) = added else { continue };
            self.leases.ports.release(&id);
            self.leases.ports.claim(&plan);
            self.schedule_flush(&plan);
            gained.push(NetworkPlan { ports, ..plan.clone() });
            if let Some(alloc) = self.allocs.get_mut(&id) {
                alloc.plan = plan;
            }
        }
        gained
    }

    /// Applies the current audiences to recovered networks, before their ports are published.
    pub(super) fn restore_exposure(&mut self) -> Result<(), NetworkError> {
        let table = self.config.filter_table();
        let previous = self.nftables.filter_entries(&table).unwrap_or_default();
        let peers = previous.iter().filter(|entry| entry.set == Set::Peers);
        self.exposure.inherited_peers = peers.filter_map(|entry| entry.address).collect();
        let file = self.config.protection_file();
        self.exposure.protection = Protection::load(&file, |id| self.allocs.contains_key(id));
        if self.allocs.keys().any(|id| self.exposure.access.contains_key(id)) {
            self.watch_host()?;
            drop(self.rescope(false));
        }
        self.sync_filter(None)?;
        if self.exposure.installed.is_none() {
            // Best effort: the kernel may lack nftables, and then has no such table.
            self.nftables.delete(&table).unwrap_or_default();
        }
        self.record_host_tasks();
        Ok(())
    }

    /// Replaces the audiences of existing allocations, and applies them to the host's current
    /// addresses. Returns the ports that are in use on a new address.
    pub(super) fn refresh_exposure(
        &mut self,
        changed: Vec<AllocAccess>,
    ) -> Result<Vec<(String, NetworkError)>, NetworkError> {
        for access in changed {
            if self.allocs.contains_key(&access.alloc_id) {
                self.exposure.set(access);
            }
        }
        if self.exposure.watching.is_none() {
            return Ok(Vec::new());
        }
        let failed = |source| NetworkError::Open { action: "list the host's addresses", source };
        self.survey().map_err(failed)?;
        let gained = self.rescope(true);
        self.sync_filter(None)?;
        self.publish_gained(&gained)
    }

    /// See [`crate::Network::protect`].
    pub(super) fn protect(
        &mut self,
        change: ProtectionChange,
    ) -> Result<BTreeSet<u16>, NetworkError> {
        let is_changed = self.exposure.protection.apply(change, |id| self.allocs.contains_key(id));
        if is_changed {
            self.exposure.protection.save(&self.config.protection_file());
        }
        if is_changed
            || (self.exposure.installed.is_none() && !self.exposure.protection.ports.is_empty())
        {
            self.sync_filter(None)?;
        }
        let entries = self.exposure.installed.iter().flat_map(|filter| &filter.entries);
        Ok(entries.filter(|it| it.set == Set::Protected).filter_map(|it| it.port).collect())
    }

    pub(super) fn on_addresses_changed(&mut self) {
        match self.refresh_exposure(Vec::new()) {
            Ok(conflicts) => conflicts.iter().for_each(|(_, error)| log(error)),
            Err(error) => log(&error),
        }
    }

    pub(super) fn on_filter_changed(&mut self) {
        self.exposure.installed = None;
        let restored = self.sync_filter(None);
        self.repair.record_table(&self.config.filter_table(), &restored);
    }

    /// Restricts forwarding for each family that the bridge is about to enable it for.
    pub(super) fn restrict_forwarding(&mut self) -> Result<(), NetworkError> {
        let has_v6 = self.config.settings.subnet_v6.is_some();
        let mut is_changed = false;
        for (family, key) in FORWARDING {
            if self.exposure.safe_defaults
                && (family == Family::V4 || has_v6)
                && !self.exposure.restricted.contains(&family)
                && sysctl::read(key).is_ok_and(|value| value == "0")
            {
                self.exposure.restricted.push(family);
                is_changed = true;
            }
        }
        if is_changed { self.sync_filter(None) } else { Ok(()) }
    }

    /// Filters the ports of a new plan in the host's network. A host without a public address may
    /// lack nftables.
    pub(super) fn filter_host_ports(&mut self, plan: &NetworkPlan) -> Result<(), NetworkError> {
        let Err(error) = self.sync_filter(Some(plan)) else { return Ok(()) };
        let links = self.links.survey();
        if links.is_ok_and(|all| !all.iter().flat_map(HostLink::stable_addresses).any(is_public)) {
            let error = stead_sys::error::chain(&error);
            tracing::warn!(%error, "failed to filter the ports of a task in the host's network");
            return Ok(());
        }
        Err(error)
    }

    /// Updates the filter for all active plans plus `pending`, or deletes it if it is not needed.
    pub(super) fn sync_filter(
        &mut self,
        pending: Option<&NetworkPlan>,
    ) -> Result<(), NetworkError> {
        let table = self.config.filter_table();
        let failed = |action, source| NetworkError::Rules { table: table.clone(), action, source };
        let mut ids = self.allocs.keys().chain(pending.map(|plan| &plan.alloc_id));
        let plans = self.allocs.values().map(|alloc| &alloc.plan).chain(pending);
        let protected = self.exposure.protection.entries(plans);
        if self.exposure.restricted.is_empty()
            && protected.is_empty()
            && self.host_tasks.allocs.is_empty()
            && !ids.any(|id| self.exposure.access.contains_key(id))
        {
            if self.exposure.installed.take().is_some() {
                self.nftables.delete(&table).map_err(|source| failed("delete", source))?;
            }
            return Ok(());
        }
        self.watch_host()?;
        let state = &self.exposure;
        let plans = self.allocs.values().map(|alloc| &alloc.plan).chain(pending);
        let mut entries: BTreeSet<Entry> = plans.flat_map(|plan| state.entries(plan)).collect();
        let peers = state.peers.borrow().clone();
        let peers = peers.as_ref().unwrap_or(&state.inherited_peers);
        entries.extend(peers.iter().copied().map(Entry::peer).chain(protected));
        let mut chains = filter::chains(&self.config.bridge, &state.links, &state.restricted);
        self.docker_bridge.guard(&mut chains, &self.config.bridge);
        if !self.host_tasks.allocs.is_empty() {
            let plans = self.allocs.values().map(|alloc| &alloc.plan).chain(pending);
            let on_host = plans.filter(|plan| plan.attachment == Attachment::Host);
            let declared = on_host.filter_map(|plan| state.access.get(&plan.alloc_id)).flatten();
            entries.extend(self.host_tasks.entries(declared.map(|port| port.host_port)));
            chains.extend(self.host_tasks.chains(&self.config.bridge, &state.links));
        }
        let desired = Filter { chains, entries };
        let current = self.exposure.installed.take();
        let put = self.nftables.put_filter(&table, current.as_ref(), &desired);
        put.map_err(|source| failed("update", source))?;
        self.exposure.installed = Some(desired);
        Ok(())
    }

    /// Removes the entries of an allocation whose network is gone.
    pub(super) fn forget_exposure(&mut self, alloc_id: &str) {
        self.exposure.retired.remove(alloc_id);
        let was_protected = self.exposure.protection.ports.remove(alloc_id).is_some();
        if was_protected {
            self.exposure.protection.save(&self.config.protection_file());
        }
        if self.exposure.access.remove(alloc_id).is_some() || was_protected {
            self.sync_filter(None).unwrap_or_else(|error| log(&error));
        }
    }

    /// Returns whether stead enabled forwarding and restricts it.
    pub(super) fn restricts_forwarding(&self) -> bool {
        !self.exposure.restricted.is_empty()
    }

    /// Stops watching, and deletes the filter unless it still restricts forwarding that stead
    /// enabled and has left on.
    pub(super) fn remove_filter(&mut self) -> Result<(), NetworkError> {
        let sysctls = &self.sysctls;
        self.exposure.restricted.retain(|family| {
            FORWARDING.iter().any(|(other, key)| other == family && sysctls.is_changed(key))
        });
        let synced = self.sync_filter(None);
        if let Some(tasks) = self.exposure.watching.take() {
            self.runtime.block_on(tasks.shutdown(SOCKET_CLOSE_TIMEOUT));
        }
        synced
    }
}

//! Reconciles the bridge and the nftables table with the desired state.

use std::path::PathBuf;
use std::sync::Weak;
use std::time::{Duration, Instant};

use stead_sys::clock;
use stead_sys::tasks::TaskSet;

use super::{Actor, bridge};
use crate::bridge::Bridge;
use crate::bridge_lock::{self, BridgeLock};
use crate::docker_bridge::Rule;
use crate::error::NetworkError;
use crate::forward_probe::{Probe, ProbeResult};
use crate::interim_rules::InterimRules;
use crate::link::Link;
use crate::nftables::{Copies, ExternalChange};
use crate::rules::{self, Element, Family, Table, TableInput};
use crate::types::{NetworkPlan, PlannedPort, Protocol};
use crate::{dns, etc_files, netns, watcher};

/// Minimum time between forwarding probes triggered by setups.
const MIN_PROBE_INTERVAL: Duration = Duration::from_secs(1);

impl Actor {
    /// Ensures that the bridge exists and that the table is installed and watched.
    pub(super) fn ensure_bridge(&mut self) -> Result<Link, NetworkError> {
        let known = self.bridge.clone();
        self.sync_bridge(known.as_ref(), &mut Vec::new())
    }

    /// Like [`Self::ensure_bridge`], with the parameters of [`Bridge::ensure`].
    pub(super) fn sync_bridge(
        &mut self,
        known: Option<&Link>,
        changed: &mut Vec<String>,
    ) -> Result<Link, NetworkError> {
        self.lock_bridge()?;
        self.restrict_forwarding()?;
        let desired = Bridge { mtu_in_use: self.repair.mtu, ..bridge(&self.config) };
        let link = desired.ensure(known, &mut self.links, &mut self.sysctls, changed)?;
        (self.bridge, self.repair.mtu) = (Some(link.clone()), Some(link.mtu));
        if self.watching.is_none() {
            let tasks = TaskSet::new("nftables watcher", &self.stop);
            self.survey_docker_bridge();
            self.probe_host_dns();
            self.replace_table(None)?;
            let table = rules::table_name(&self.config.bridge);
            let failed = |source| NetworkError::Open { action: "watch nftables", source };
            let port = self.nftables.port().map_err(failed)?;
            let isolation = watcher::OwnTable {
                port: self.isolation.nftables.port().map_err(failed)?,
                table: crate::isolation::table_name(&self.config.bridge),
            };
            let own = [watcher::OwnTable { port, table }, isolation];
            watcher::start(&tasks, own, Weak::clone(&self.mailbox)).map_err(failed)?;
            watcher::start_for_routes(&tasks, Weak::clone(&self.mailbox)).map_err(failed)?;
            self.watching = Some(tasks);
            // Finds the changes since before the subscription.
            self.repair.schedule();
        }
        Ok(link)
    }

    /// Rebuilds the table from all active plans plus `pending`.
    pub(super) fn replace_table(
        &mut self,
        pending: Option<&NetworkPlan>,
    ) -> Result<(), NetworkError> {
        let (table, elements, alias) = self.desired_table(pending);
        self.nftables.replace(&table, &elements, &alias).map_err(|source| NetworkError::Rules {
            table: rules::table_name(&self.config.bridge),
            action: "replace",
            source,
        })
    }

    fn desired_table(&mut self, pending: Option<&NetworkPlan>) -> (Table, Vec<Element>, Vec<Rule>) {
        let mut table = rules::table(&TableInput {
            bridge: &self.config.bridge,
            subnet_v4: self.config.settings.subnet_v4,
            subnet_v6: self.config.settings.subnet_v6,
            reach: self.firewall.probed,
        });
        self.firewall.limit_redirects(&mut table, &self.config.bridge);
        let alias = self.add_docker_bridge(&mut table);
        let plans = self.allocs.values().map(|alloc| &alloc.plan).chain(pending);
        let mut elements: Vec<Element> = plans.flat_map(rules::elements).collect();
        elements.retain(|element| !self.ipv4_only.withholds(element));
        elements.extend(self.fallback_dns_elements().into_iter().flatten());
        (table, elements, alias)
    }

    /// Returns copies of the installed tables.
    pub(super) fn interim(&mut self) -> InterimRules {
        let (mut copies, bridge) = (Copies::default(), self.config.bridge.clone());
        if self.watching.is_some() {
            let (table, elements, alias) = self.desired_table(None);
            copies.add_main(&rules::table_name(&bridge), table, &elements, &alias);
        }
        if let Some(filter) = &self.exposure.installed {
            copies.add_filter(&self.config.filter_table(), filter);
        }
        copies.add_mesh();
        InterimRules { file: self.config.interim_file(), bridge, copies }
    }

    /// Returns the elements that redirect task DNS to a host resolver while no agent is running.
    fn fallback_dns_elements(&self) -> Option<[Element; 2]> {
        let read = |path: &PathBuf| std::fs::read_to_string(path).unwrap_or_default();
        let texts: Vec<String> = self.config.resolv_confs.iter().map(read).collect();
        let gateway = self.config.settings.subnet_v4.gateway();
        let fallback_dns_elements = etc_files::first_reachable(&texts, gateway)?;
        Some(dns::redirect((gateway, dns::PORT), (fallback_dns_elements, dns::PORT)))
    }

    /// Locks the bridge, unless this actor already holds the lock.
    pub(super) fn lock_bridge(&mut self) -> Result<(), NetworkError> {
        let name = &self.config.bridge;
        if self.bridge_lock.is_none() {
            let failed = |source| NetworkError::Open { action: "lock the bridge", source };
            match bridge_lock::acquire(name).map_err(failed)? {
                BridgeLock::HeldByOther { pid } => {
                    return Err(NetworkError::Owned { name: name.clone(), pid });
                }
                lock @ (BridgeLock::Acquired(_) | BridgeLock::Ignored) => {
                    self.bridge_lock = Some(lock);
                }
            }
        }
        Ok(())
    }

    /// Schedules a conntrack flush for the UDP ports of `plan`.
    pub(super) fn schedule_flush(&mut self, plan: &NetworkPlan) {
        if plan.address().is_some() {
            let udp = |port: &&PlannedPort| port.protocols.each().contains(&Protocol::Udp);
            let ports = plan.ports.iter().filter(udp).map(|port| port.host_port);
            self.changed_ports.schedule(ports, clock::monotonic());
        }
    }

    pub(super) fn on_external_change(&mut self, change: ExternalChange) {
        if self.watching.is_none() {
            return;
        }
        if change.ours {
            let table = rules::table_name(&self.config.bridge);
            let isolated = self.rewrite_isolation();
            let restored = self.replace_table(None).and(isolated);
            self.repair.record_table(&table, &restored);
        }
        if change.any {
            self.firewall.is_stale = true;
            self.probe_forwarding();
            self.probe_dns();
        }
    }

    /// Probes forwarding unless a probe was sent recently, so that a burst of setups shares one.
    pub(super) fn probe_if_stale(&mut self) {
        let recent =
            |at: Instant| clock::monotonic().saturating_duration_since(at) < MIN_PROBE_INTERVAL;
        if !self.probed_at.is_some_and(recent) {
            self.probe_forwarding();
        }
    }

    /// Starts a forwarding probe. [`Self::poll_probe`] collects the result.
    pub(super) fn probe_forwarding(&mut self) {
        self.probe_family(Family::V4);
    }

    fn probe_family(&mut self, family: Family) {
        let mut names = self.allocs.values().filter(|a| a.plan.address().is_some());
        let Some(name) = names.next().and_then(|alloc| alloc.plan.netns()) else { return };
        let now = clock::monotonic();
        let sent = netns::open(&self.netns_path(name))
            .and_then(|namespace| Probe::send(&mut self.nftables, namespace, family, now));
        self.probed_at = Some(now);
        match sent {
            Ok(probe) => self.probe = Some(probe),
            Err(error) => tracing::debug!(%error, "network: failed to probe forwarding"),
        }
    }

    /// Polls the probe if it is due, and updates the table if the forwarding mode changed.
    pub(super) fn poll_probe(&mut self, now: Instant) {
        let Some(probe) = self.probe.as_mut().filter(|probe| probe.due() <= now) else { return };
        let (family, result) = (probe.family, probe.poll(&mut self.nftables));
        if result == ProbeResult::Pending {
            return;
        }
        self.probe = None;
        if self.on_probed(family, result) {
            self.probe_forwarding();
            return;
        }
        if (family, result) == (Family::V4, ProbeResult::Passed)
            && self.config.settings.subnet_v6.is_some()
        {
            self.probe_family(Family::V6);
        }
    }
}

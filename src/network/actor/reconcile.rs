//! Reconciles the bridge and the nftables table with the desired state.

use std::path::PathBuf;
use std::sync::Weak;
use std::time::{Duration, Instant};

use stead_sys::clock;
use stead_sys::tasks::Tasks;

use super::{Actor, bridge, log};
use crate::bridge_lock::{self, Claim};
use crate::error::NetworkError;
use crate::forward_probe::{self, Look, Probe};
use crate::link::Link;
use crate::nftables::Foreign;
use crate::rules::{self, Element, Family, Reach, TableInput};
use crate::types::{Attachment, NetworkPlan, PlannedPort, Protocol};
use crate::{dns, etc_files, iptables, netns, watcher};

/// Minimum time between forwarding probes triggered by setups.
const PROBE_AGAIN: Duration = Duration::from_secs(1);

impl Actor {
    /// Ensures that the bridge exists and that the table is installed and watched.
    pub(super) fn ensure_bridge(&mut self) -> Result<Link, NetworkError> {
        self.claim_bridge()?;
        let Self { config, links, sysctls, .. } = self;
        let link = bridge(config).ensure(self.bridge.as_ref(), links, sysctls)?;
        let is_new = self.bridge.as_ref().is_some_and(|known| known.index != link.index);
        self.bridge = Some(link.clone());
        if is_new {
            self.join_all(&link);
        }
        if self.watching.is_none() {
            self.replace_table(None)?;
            let tasks = Tasks::new("nftables watcher", &self.stop);
            let table = rules::table_name(&self.config.bridge);
            let failed = |source| NetworkError::Open { action: "watch nftables", source };
            let port = self.nat.port().map_err(failed)?;
            let own = watcher::Own { port, table };
            watcher::start(&tasks, own, Weak::clone(&self.mailbox)).map_err(failed)?;
            self.watching = Some(tasks);
        }
        Ok(link)
    }

    /// Attaches all veth links to a bridge that was recreated after an external deletion.
    fn join_all(&mut self, bridge: &Link) {
        tracing::warn!(bridge = %self.config.bridge, "the bridge was deleted by another program and has been recreated");
        for alloc in self.allocs.values() {
            let Attachment::Bridge { veth, .. } = &alloc.plan.attachment else { continue };
            let joined = self.links.join(veth, bridge.index);
            if let Err(error) = joined.and_then(|()| self.links.hairpin(veth)) {
                tracing::warn!(%error, veth, "failed to reattach a link to the bridge; its tasks have no network until \
                 they restart");
            }
        }
    }

    /// Rebuilds the table from all active plans plus `pending`.
    pub(super) fn replace_table(
        &mut self,
        one_more: Option<&NetworkPlan>,
    ) -> Result<(), NetworkError> {
        let table = rules::table(&TableInput {
            bridge: &self.config.bridge,
            subnet_v4: self.config.settings.subnet_v4,
            subnet_v6: self.config.settings.subnet_v6,
            reach: *self.reach.borrow(),
        });
        let plans = self.allocs.values().map(|alloc| &alloc.plan).chain(one_more);
        let mut elements: Vec<Element> = plans.flat_map(rules::elements).collect();
        elements.extend(self.resolver().into_iter().flatten());
        self.nat.replace(&table, &elements).map_err(|source| NetworkError::Rules {
            table: rules::table_name(&self.config.bridge),
            action: "replace",
            source,
        })
    }

    /// Returns the elements that redirect task DNS to a host resolver while no agent is running.
    fn resolver(&self) -> Option<[Element; 2]> {
        let read = |path: &PathBuf| std::fs::read_to_string(path).unwrap_or_default();
        let texts: Vec<String> = self.config.resolv_confs.iter().map(read).collect();
        let gateway = self.config.settings.subnet_v4.gateway();
        let resolver = etc_files::first_reachable(&texts, gateway)?;
        Some(dns::redirect((gateway, dns::PORT), (resolver, dns::PORT)))
    }

    /// Locks the bridge, unless this actor already holds the lock.
    pub(super) fn claim_bridge(&mut self) -> Result<(), NetworkError> {
        let name = &self.config.bridge;
        if self.claim.is_none() {
            let failed = |source| NetworkError::Open { action: "lock the bridge", source };
            match bridge_lock::claim(name).map_err(failed)? {
                Claim::Theirs { pid } => {
                    return Err(NetworkError::Owned { name: name.clone(), pid });
                }
                claim @ (Claim::Ours(_) | Claim::Ignored) => self.claim = Some(claim),
            }
        }
        Ok(())
    }

    /// Schedules a conntrack flush for the UDP ports of `plan`.
    pub(super) fn note_redirected(&mut self, plan: &NetworkPlan) {
        if plan.address().is_some() {
            let udp = |port: &&PlannedPort| port.protocols.each().contains(&Protocol::Udp);
            let ports = plan.ports.iter().filter(udp).map(|port| port.host_port);
            self.redirected.note(ports, clock::monotonic());
        }
    }

    pub(super) fn changed(&mut self, foreign: Foreign) {
        if self.watching.is_none() {
            return;
        }
        if foreign.ours {
            let table = rules::table_name(&self.config.bridge);
            tracing::warn!(%table, "another program changed stead's nftables table; restoring it");
            self.replace_table(None).unwrap_or_else(|error| log(&error));
        }
        if foreign.any {
            self.probe_reach();
            self.try_dns();
        }
    }

    /// Probes forwarding unless a probe was sent recently, so that a burst of setups shares one.
    pub(super) fn probe_sometimes(&mut self) {
        let recent = |at: Instant| clock::monotonic().saturating_duration_since(at) < PROBE_AGAIN;
        if !self.probed_at.is_some_and(recent) {
            self.probe_reach();
        }
    }

    /// Starts a forwarding probe. [`Self::poll_probe`] collects the result.
    pub(super) fn probe_reach(&mut self) {
        self.probe_family(Family::V4);
    }

    fn probe_family(&mut self, family: Family) {
        let mut names = self.allocs.values().filter(|a| a.plan.address().is_some());
        let Some(name) = names.next().and_then(|alloc| alloc.plan.netns()) else { return };
        let now = clock::monotonic();
        let sent = netns::open(&self.netns_path(name))
            .and_then(|namespace| Probe::send(&mut self.nat, namespace, family, now));
        self.probed_at = Some(now);
        match sent {
            Ok(probe) => self.probe = Some(probe),
            Err(error) => tracing::debug!(%error, "network: failed to probe forwarding"),
        }
    }

    /// Polls the probe if it is due, and updates the table if the forwarding mode changed.
    pub(super) fn look_at_probe(&mut self, now: Instant) {
        let Some(probe) = self.probe.as_mut().filter(|probe| probe.due() <= now) else { return };
        let (family, look) = (probe.family, probe.look(&mut self.nat));
        if look == Look::Later {
            return;
        }
        self.probe = None;
        // Use Docker's chain for third-party rules. Any drop that remains is the operator's policy
        // and is left alone.
        if look == Look::Dropped && iptables::admit(&self.config.bridge) {
            self.probe_reach();
            return;
        }
        let found = forward_probe::reach(*self.reach.borrow(), family, look);
        self.set_reach(found);
        if (family, look) == (Family::V4, Look::Passed) && self.config.settings.subnet_v6.is_some()
        {
            self.probe_family(Family::V6);
        }
    }

    fn set_reach(&mut self, found: Reach) {
        if !self.reach.send_if_modified(|reach| std::mem::replace(reach, found) != found) {
            return;
        }
        match found {
            Reach::Forwarded => tracing::info!("network: packet forwarding works again"),
            Reach::ForwardedV4 => {
                tracing::warn!("network: for IPv6, {}", forward_probe::advice(&self.config.bridge));
            }
            Reach::Proxied => {
                tracing::warn!("network: {}", forward_probe::advice(&self.config.bridge))
            }
        }
        self.replace_table(None).unwrap_or_else(|error| log(&error));
    }
}

//! ◇ Keeping the bridge and the one table as they should be.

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

/// Setups within this time of a probe do without one of their own.
const PROBE_AGAIN: Duration = Duration::from_secs(1);

impl Actor {
    /// The bridge, with the table in force and watched.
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

    /// Somebody deleted the bridge: what hung on it hangs on the new one.
    fn join_all(&mut self, bridge: &Link) {
        tracing::warn!(bridge = %self.config.bridge, "the bridge was deleted and is made again");
        for alloc in self.allocs.values() {
            let Attachment::Bridge { veth, .. } = &alloc.plan.attachment else { continue };
            let joined = self.links.join(veth, bridge.index);
            if let Err(error) = joined.and_then(|()| self.links.hairpin(veth)) {
                tracing::warn!(%error, veth, "a task is cut off until it starts again");
            }
        }
    }

    /// Makes the table what the plans in force, and `one_more`, say.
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

    /// Who answers the tasks' questions about names while no agent does.
    fn resolver(&self) -> Option<[Element; 2]> {
        let read = |path: &PathBuf| std::fs::read_to_string(path).unwrap_or_default();
        let texts: Vec<String> = self.config.resolv_confs.iter().map(read).collect();
        let gateway = self.config.settings.subnet_v4.gateway();
        let resolver = etc_files::first_reachable(&texts, gateway)?;
        Some(dns::redirect((gateway, dns::PORT), (resolver, dns::PORT)))
    }

    /// Becomes the owner of the bridge, unless it is already.
    pub(super) fn claim_bridge(&mut self) -> Result<(), NetworkError> {
        let name = &self.config.bridge;
        if self.claim.is_none() {
            let failed = |source| NetworkError::Open { action: "claim the bridge", source };
            match bridge_lock::claim(name).map_err(failed)? {
                Claim::Theirs { pid } => {
                    return Err(NetworkError::Owned { name: name.clone(), pid });
                }
                claim @ (Claim::Ours(_) | Claim::Ignored) => self.claim = Some(claim),
            }
        }
        Ok(())
    }

    /// Notes that datagrams to the ports of `plan` go another way from now on.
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
            tracing::warn!(%table, "another program changed our nftables table; it is put back");
            self.replace_table(None).unwrap_or_else(|error| log(&error));
        }
        if foreign.any {
            self.probe_reach();
            self.try_dns();
        }
    }

    /// Not every setup needs a probe of its own when many come together.
    pub(super) fn probe_sometimes(&mut self) {
        let recent = |at: Instant| clock::monotonic().saturating_duration_since(at) < PROBE_AGAIN;
        if !self.probed_at.is_some_and(recent) {
            self.probe_reach();
        }
    }

    /// Begins to find out whether packets are forwarded. What is found is seen by [`Self::look_at_probe`].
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
            Err(error) => tracing::debug!(%error, "network: forwarding could not be probed"),
        }
    }

    /// Looks how far the probe came, and changes the table when that says something new.
    pub(super) fn look_at_probe(&mut self, now: Instant) {
        let Some(probe) = self.probe.as_mut().filter(|probe| probe.due() <= now) else { return };
        let (family, look) = (probe.family, probe.look(&mut self.nat));
        if look == Look::Later {
            return;
        }
        self.probe = None;
        // Docker lets others through where it is asked to. What still drops is somebody's will, and not ours to change.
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
            Reach::Forwarded => tracing::info!("network: packets are forwarded again"),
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

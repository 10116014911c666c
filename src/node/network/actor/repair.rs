//! Repairs configuration drift of the host's network, and reports the repairs that fail.
//!
//! A notification only schedules a pass, which compares the kernel's state with the plans. The pass
//! runs between two requests, never during a setup or teardown. It writes only the settings that
//! differ, because each write causes another notification. Tables are restored without a delay.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::net::IpAddr;
use std::sync::Weak;
use std::time::{Duration, Instant};

use stead_model::endpoint::IpNet;
use stead_sys::{clock, error};
use tokio::sync::watch;

use super::exposure::FORWARDING;
use super::{Actor, INTERFACE};
use crate::bridge::DEFAULT_MTU;
use crate::drift::Repairs;
use crate::error::NetworkError;
use crate::link::{LOOPBACK, Link, RouteSocket};
use crate::types::{Attachment, NetworkPlan};
use crate::watcher::SysctlWatch;
use crate::{mesh, netns, sysctl};

/// Time between passes while a repair fails.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
const MAX_REPORTED_FAULTS: usize = 3;

/// Schedule and results of the passes.
#[derive(Debug, Default)]
pub(super) struct RepairState {
    next_pass: Option<Instant>,
    recent: Repairs,
    /// The errors of the last pass.
    failures: BTreeSet<String>,
    must_rewrite_tables: bool,
    /// Indexes of the links that have forwarded IPv4 since the agent started.
    forwarding: BTreeSet<u32>,
    /// The MTU that the allocations have. Set while the bridge is in use.
    pub(super) mtu: Option<u32>,
    /// Allocations whose link was recreated while no fixed MAC address was known.
    pub(super) with_default_mac: BTreeSet<String>,
    pub(super) sysctls: Option<SysctlWatch>,
    pub(super) faults: Option<watch::Sender<String>>,
}

impl RepairState {
    pub(super) fn due(&self) -> Option<Instant> {
        self.next_pass.into_iter().chain(self.recent.due()).min()
    }

    pub(super) fn schedule(&mut self) {
        let due = clock::monotonic() + self.recent.delay();
        self.next_pass = Some(self.next_pass.map_or(due, |other| other.min(due)));
    }

    /// Records the restoration of a table. The next pass repeats and reports one that has failed.
    pub(super) fn record_table(&mut self, table: &str, result: &Result<(), NetworkError>) {
        self.recent.record(&format!("nftables table `{table}`"), clock::monotonic());
        if result.is_err() {
            self.must_rewrite_tables = true;
            self.schedule();
        }
    }
}

/// Outcome of a pass.
#[derive(Default)]
struct Pass {
    repaired: Vec<String>,
    failures: BTreeSet<String>,
}

impl Pass {
    fn check<T>(&mut self, result: Result<T, NetworkError>) -> Option<T> {
        result.map_err(|failure| self.failures.insert(error::chain(&failure))).ok()
    }
}

fn failed(link: &str, action: &'static str) -> impl FnOnce(io::Error) -> NetworkError + use<> {
    let name = link.to_owned();
    move |source| NetworkError::Link { name, action, source }
}

impl Actor {
    /// Runs a pass if one is due, and publishes the faults.
    pub(super) fn poll_repair(&mut self, now: Instant) {
        if self.repair.next_pass.take_if(|due| *due <= now).is_some() {
            self.watch_sysctls();
            if self.repair_all() {
                // Probes that ran during the damage have blamed a firewall.
                self.probe_forwarding();
                self.probe_dns();
            }
        }
        let state = &mut self.repair;
        state.recent.expire(now);
        let all = state.failures.iter().cloned().chain(state.recent.faults());
        let text = all.take(MAX_REPORTED_FAULTS).collect::<Vec<_>>().join("; ");
        if let Some(faults) = state.faults.as_ref().filter(|faults| *faults.borrow() != text) {
            faults.send_replace(text);
        }
    }

    /// Runs a pass, and continues after failures. Returns whether it has changed anything.
    pub(super) fn repair_all(&mut self) -> bool {
        let mut pass = Pass::default();
        if self.repair.must_rewrite_tables {
            pass.check(self.sync_filter(None));
            pass.check(self.rewrite_isolation());
            if self.watching.is_some() {
                pass.check(self.replace_table(None));
            }
            self.repair.must_rewrite_tables = !pass.failures.is_empty();
        }
        let plans = self.allocs.values().map(|alloc| &alloc.plan);
        let plans: Vec<_> = plans.filter(|plan| plan.address().is_some()).cloned().collect();
        if self.watching.is_some() || !plans.is_empty() {
            self.repair_links(&plans, &mut pass);
        }
        let now = clock::monotonic();
        for object in &pass.repaired {
            self.repair.recent.record(object, now);
        }
        for error in pass.failures.difference(&self.repair.failures) {
            tracing::warn!(%error, "network: failed to repair a change by another program");
        }
        if !pass.failures.is_empty() {
            self.repair.next_pass.get_or_insert(now + RETRY_INTERVAL);
        }
        self.repair.failures = pass.failures;
        !pass.repaired.is_empty()
    }

    fn watch_sysctls(&mut self) {
        let Some(tasks) = &self.watching else { return };
        if self.repair.sysctls.is_none() {
            // Best effort: netlink reports the sysctls that forwarding needs.
            self.repair.sysctls = SysctlWatch::start(tasks, Weak::clone(&self.mailbox)).ok();
        }
        if let Some(watch) = &mut self.repair.sysctls {
            watch.set(self.sysctls.paths());
        }
    }

    fn repair_links(&mut self, plans: &[NetworkPlan], pass: &mut Pass) {
        // A link that the dump misses is looked up again.
        let links = self.links.all().unwrap_or_default();
        let links: HashMap<&str, &Link> = links.iter().map(|it| (it.name.as_str(), it)).collect();
        if self.repair.mtu.is_none() {
            self.repair.mtu = plans.iter().find_map(|plan| self.recovered_mtu(plan, &links));
        }
        let bridge = self.sync_bridge(None, &mut pass.repaired);
        let Some(bridge) = pass.check(bridge) else { return };
        pass.repaired.extend(self.sysctls.reapply().iter().map(|key| sysctl::describe(key)));
        self.repair_forwarding(&links, pass);
        pass.check(self.add_gateways(bridge.index));
        for plan in plans {
            let Attachment::Bridge { veth, .. } = &plan.attachment else { continue };
            if !links.get(veth.as_str()).is_some_and(|link| is_intact(link, &bridge))
                && pass.check(self.repair_port(plan, veth, &bridge)) == Some(true)
            {
                pass.repaired.push(format!("link `{veth}`"));
            }
        }
        let v4 = plans.iter().filter_map(|plan| plan.address().map(IpAddr::V4));
        let v6 = plans.iter().filter_map(|plan| plan.address_v6().map(IpAddr::V6));
        let leases = self.endpoints.ledger.allocs.values().flat_map(|it| it.on_bridge().skip(1));
        let of_projects: Vec<_> = leases.map(|lease| (lease.own, Some(lease.subnet))).collect();
        for (address, subnet) in v4.chain(v6).map(|address| (address, None)).chain(of_projects) {
            let routed = self.repair_route(address, subnet, &bridge, pass);
            pass.check(routed.map_err(failed(&bridge.name, "restore its route")));
        }
    }

    /// Returns the MTU inside the namespace, unless nothing on the host agrees with it: a task may
    /// have set it. The bridge alone is no proof, because it can follow the MTU of a port.
    fn recovered_mtu(&mut self, plan: &NetworkPlan, links: &HashMap<&str, &Link>) -> Option<u32> {
        let Attachment::Bridge { veth, netns: name, .. } = &plan.attachment else { return None };
        let mtu = |link: &str| links.get(link).map(|link| link.mtu);
        let (of_bridge, of_port) = (mtu(&self.config.bridge), mtu(veth));
        let of_new = self.config.mtu.or_else(|| self.links.default_mtu().ok()?);
        let namespace = netns::open(&self.netns_path(name)).ok()?;
        let peer = netns::inside(namespace, || RouteSocket::open()?.find(INTERFACE)).ok()??;
        [of_bridge, of_port, of_new.or(Some(DEFAULT_MTU))]
            .contains(&Some(peer.mtu))
            .then_some(peer.mtu)
    }

    /// IPv4 packets are forwarded only if their input link allows it. A link that never did on a
    /// host that already routed is the operator's choice, and is at most reported.
    fn repair_forwarding(&mut self, links: &HashMap<&str, &Link>, pass: &mut Pass) {
        let is_enabled_here = self.sysctls.is_changed(FORWARDING[0].1);
        let before = std::mem::take(&mut self.repair.forwarding);
        for link in links.values().filter(|link| link.master.is_none() && link.index != LOOPBACK) {
            let key = format!("net/ipv4/conf/{}/forwarding", link.name);
            if sysctl::read(&key).is_ok_and(|value| value == "0") {
                let is_own = link.name == self.config.bridge || link.name == mesh::LINK;
                let is_uplink = self.links.default_link().is_ok_and(|it| it == Some(link.index));
                if !(is_own || before.contains(&link.index) || (is_uplink && is_enabled_here)) {
                    let fault = format!("{} is 0, so tasks get no replies", sysctl::describe(&key));
                    pass.failures.extend(is_uplink.then_some(fault));
                    continue;
                }
                let written = sysctl::write(&key, "1");
                if pass.check(written.map_err(failed(&link.name, "enable forwarding"))).is_some() {
                    pass.repaired.push(sysctl::describe(&key));
                }
            }
            self.repair.forwarding.insert(link.index);
        }
    }

    /// Returns whether the link needed a repair.
    fn repair_port(
        &mut self,
        plan: &NetworkPlan,
        veth: &str,
        bridge: &Link,
    ) -> Result<bool, NetworkError> {
        let Some(link) = self.links.find(veth).map_err(failed(veth, "find"))? else {
            let path = self.netns_path(plan.netns().unwrap_or_default());
            let mut inside = netns::reopen(&path).map_err(failed(veth, "open its namespace"))?;
            // The pair still exists if its host end was renamed.
            inside.links.delete(INTERFACE).map_err(failed(veth, "delete the peer"))?;
            if !self.fixed.contains_key(&plan.alloc_id) {
                self.repair.with_default_mac.insert(plan.alloc_id.clone());
            }
            // The next pass would take a half-configured pair for an intact one.
            let attached = self.attach(plan, bridge, inside);
            attached.inspect_err(|_| self.links.delete(veth).unwrap_or_default())?;
            return Ok(true);
        };
        if is_intact(&link, bridge) {
            return Ok(false);
        }
        self.links.set_mtu(link.index, bridge.mtu).map_err(failed(veth, "set the MTU"))?;
        self.links.set_master(veth, bridge.index).map_err(failed(veth, "join the bridge"))?;
        self.links.enable_hairpin(veth).map_err(failed(veth, "enable hairpin mode"))?;
        sysctl::disable_ipv6(veth);
        self.links.up(link.index).map_err(failed(veth, "bring the link up"))?;
        Ok(true)
    }

    /// Restores the subnet's route. Other programs' policy rules and narrower routes are reported.
    /// `subnet` is `None` for the node's.
    fn repair_route(
        &mut self,
        address: IpAddr,
        subnet: Option<IpNet>,
        bridge: &Link,
        pass: &mut Pass,
    ) -> io::Result<()> {
        if self.links.link_towards(address) == Some(bridge.index) {
            return Ok(());
        }
        let v4 = self.config.settings.subnet_v4;
        let (network, prefix) = match (subnet, self.config.settings.subnet_v6) {
            (Some(subnet), _) => (subnet.network(), subnet.prefix_len()),
            (None, Some(v6)) if address.is_ipv6() => (IpAddr::V6(v6.network()), v6.prefix()),
            (None, _) => (IpAddr::V4(v4.network()), v4.prefix()),
        };
        if self.links.ensure_subnet_route(network, prefix, bridge.index)? {
            pass.repaired.push(format!("the route to {network}/{prefix}"));
        }
        if self.links.link_towards(address) != Some(bridge.index) {
            pass.failures.insert(format!(
                "another program's route or policy rule diverts traffic for {network}/{prefix} \
                 from `{}`",
                bridge.name
            ));
        }
        Ok(())
    }
}

fn is_intact(port: &Link, bridge: &Link) -> bool {
    port.master == Some(bridge.index) && port.is_up && port.has_hairpin && port.mtu == bridge.mtu
}

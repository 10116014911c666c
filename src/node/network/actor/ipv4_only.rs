//! Serves IPv6 clients of a task that listens only on IPv4.
//!
//! DNAT cannot change the address family. For such a port the actor withholds the IPv6 map
//! elements, so that IPv6 clients reach the port's reserved socket, whose proxy connects over IPv4.
//! That socket has the same addresses and filters as the published port.
//!
//! The kernel sends no notification when a socket starts listening. The actor therefore polls with
//! backoff after a task starts, until each published port has a listener.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use stead_sys::clock;

use super::{Actor, log};
use crate::error::NetworkError;
use crate::rules::{self, Element};
use crate::types::{NetworkPlan, Protocol};
use crate::{listeners, netns};

const MIN_POLL_INTERVAL: Duration = Duration::from_millis(100);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(10);
/// Polling stops this long after the last task start, because some ports never get a listener.
const MAX_POLL_TIME: Duration = Duration::from_mins(30);

/// The ports that have only an IPv4 listener, and the allocations that are being polled.
#[derive(Debug, Default)]
pub(super) struct Ipv4Only {
    /// Protocols and inner ports, by the allocation's IPv6 address.
    ports: BTreeMap<IpAddr, BTreeSet<(Protocol, u16)>>,
    /// Start and next time of the polling, by allocation ID.
    polls: BTreeMap<String, (Instant, Instant)>,
}

impl Ipv4Only {
    /// Returns whether `element` would send IPv6 clients to a port without an IPv6 listener.
    pub(super) fn withholds(&self, element: &Element) -> bool {
        let ports = self.ports.get(&element.target);
        ports.is_some_and(|ports| ports.contains(&(element.map.protocol, element.target_port)))
    }

    pub(super) fn remove(&mut self, plan: &NetworkPlan) {
        self.polls.remove(&plan.alloc_id);
        if let Some(address) = plan.address_v6() {
            self.ports.remove(&IpAddr::V6(address));
        }
    }

    pub(super) fn due(&self) -> Option<Instant> {
        self.polls.values().map(|(_, due)| *due).min()
    }
}

/// Returns the ports among `published` with only an IPv4 listener, and whether every port has a
/// listener of either protocol. Loopback listeners are unreachable and do not count.
fn classify(
    published: &[u16],
    sockets: &[(Protocol, SocketAddr)],
) -> (BTreeSet<(Protocol, u16)>, bool) {
    let of_family = |is_ipv4: bool| -> BTreeSet<(Protocol, u16)> {
        let reachable = sockets.iter().filter(|(_, at)| {
            at.is_ipv4() == is_ipv4 && !at.ip().is_loopback() && published.contains(&at.port())
        });
        reachable.map(|(protocol, at)| (*protocol, at.port())).collect()
    };
    let (v4, v6) = (of_family(true), of_family(false));
    let is_complete = published.iter().all(|port| v4.union(&v6).any(|(_, own)| own == port));
    (v4.difference(&v6).copied().collect(), is_complete)
}

impl Actor {
    /// Starts polling the listeners of an allocation that has published ports.
    pub(super) fn watch_listeners(&mut self, alloc_id: &str) {
        let Some(plan) = self.allocs.get(alloc_id).map(|alloc| &alloc.plan) else { return };
        if plan.address_v6().is_some() && !plan.ports.is_empty() {
            let now = clock::monotonic();
            self.ipv4_only.polls.insert(alloc_id.to_owned(), (now, now + MIN_POLL_INTERVAL));
        }
    }

    /// Reads the listeners of the recovered allocations, before the table is built.
    pub(super) fn restore_listeners(&mut self) {
        let plans = self.allocs.values().map(|alloc| &alloc.plan);
        for plan in plans.filter(|plan| !plan.ports.is_empty()).cloned().collect::<Vec<_>>() {
            if self.read_listeners(&plan).is_some_and(|(_, is_complete)| !is_complete) {
                self.watch_listeners(&plan.alloc_id);
            }
        }
    }

    /// Polls the allocations that are due, and updates the table if their listeners changed.
    pub(super) fn poll_listeners(&mut self, now: Instant) {
        let due: Vec<_> = self.ipv4_only.polls.extract_if(.., |_, (_, due)| *due <= now).collect();
        for (alloc_id, (since, _)) in due {
            let Some(plan) = self.allocs.get(&alloc_id).map(|alloc| alloc.plan.clone()) else {
                continue;
            };
            let before = self.withheld(&plan);
            let Some((has_changed, is_complete)) = self.read_listeners(&plan) else { continue };
            if has_changed {
                self.update_elements(&plan, &before).unwrap_or_else(|error| log(&error));
            }
            // Poll once more after a change, because a server may bind its families one by one.
            let elapsed = now.saturating_duration_since(since);
            if (has_changed || !is_complete) && elapsed < MAX_POLL_TIME {
                let interval = (elapsed / 2).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL);
                self.ipv4_only.polls.insert(alloc_id, (since, now + interval));
            }
        }
    }

    fn withheld(&self, plan: &NetworkPlan) -> BTreeSet<Element> {
        rules::elements(plan).into_iter().filter(|one| self.ipv4_only.withholds(one)).collect()
    }

    /// Adds or removes the elements of `plan` that differ from those withheld `before`.
    fn update_elements(
        &mut self,
        plan: &NetworkPlan,
        before: &BTreeSet<Element>,
    ) -> Result<(), NetworkError> {
        let after = self.withheld(plan);
        let removed: Vec<Element> = after.difference(before).copied().collect();
        let added: Vec<Element> = before.difference(&after).copied().collect();
        let changed = removed.iter().chain(&added).filter(|one| one.map.protocol == Protocol::Udp);
        self.changed_ports.schedule(changed.map(|one| one.port), clock::monotonic());
        let updated = self.nftables.remove(&removed).and_then(|()| self.nftables.add(&added));
        updated.or_else(|_| self.replace_table(None))
    }

    /// Records the IPv4-only ports of `plan`. Returns whether they changed, and whether every port
    /// has a listener.
    pub(super) fn read_listeners(&mut self, plan: &NetworkPlan) -> Option<(bool, bool)> {
        let address = IpAddr::V6(plan.address_v6()?);
        let sockets = netns::open(&self.netns_path(plan.netns()?)).and_then(listeners::of);
        let sockets = sockets
            .inspect_err(
                |error| tracing::debug!(%error, "network: failed to list listening sockets"),
            )
            .ok()?;
        let published: Vec<u16> = plan.ports.iter().map(|port| port.to).collect();
        let (ports, is_complete) = classify(&published, &sockets);
        let known = self.ipv4_only.ports.entry(address).or_default();
        let has_changed = *known != ports;
        *known = ports;
        Some((has_changed, is_complete))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ports_without_an_ipv6_listener_are_proxied() {
        let tcp = |address: &str| (Protocol::Tcp, address.parse().unwrap());
        let sockets = [
            tcp("0.0.0.0:80"),
            tcp("[::1]:80"),
            tcp("0.0.0.0:443"),
            tcp("[::]:443"),
            tcp("0.0.0.0:22"),
            tcp("127.0.0.1:81"),
            (Protocol::Udp, "172.26.64.2:443".parse().unwrap()),
        ];
        let proxied = BTreeSet::from([(Protocol::Tcp, 80), (Protocol::Udp, 443)]);
        assert_eq!(classify(&[80, 443], &sockets), (proxied, true));
        assert_eq!(classify(&[81], &sockets), (BTreeSet::new(), false));
    }
}

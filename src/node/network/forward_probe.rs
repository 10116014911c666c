//! Detects whether the host forwards the bridge's packets, by sending a probe.
//!
//! Docker and ufw set the policy of their forward chains to drop, and no other chain can override
//! that. For Docker, `docker_user` adds accept rules; otherwise the operator is warned.
//! Interpreting other programs' rulesets would be unreliable, so a packet is sent from an
//! allocation's namespace to an unassigned address. stead's table counts it before and after the
//! other chains, then drops it before it leaves the host. A packet counted only before them was
//! dropped. If IPv4 passes, IPv6 is probed next.

use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, UdpSocket};
use std::time::{Duration, Instant};

use super::netns;
use super::nftables::Nftables;
use super::rules::{Family, ForwardingMode, PROBE_PORT, ProbeTarget};

/// Times to poll the counters, in milliseconds after sending. The second poll usually decides. The
/// later ones resend a lost packet.
const POLL_SCHEDULE_MS: [u64; 8] = [0, 2, 20, 100, 300, 1100, 1200, 2300];

/// A probe in progress.
#[derive(Debug)]
pub(crate) struct Probe {
    pub(crate) family: Family,
    namespace: File,
    sent: Instant,
    before: Counts,
    polls: usize,
    /// The previous poll saw the packet at the forward hook.
    seen: bool,
}

/// Packet counts before and after the other programs' chains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Counts {
    seen: u64,
    passed: u64,
}

/// Result of polling a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProbeResult {
    /// Poll again at the due time.
    Pending,
    /// The packet never reached the forward hook, for example because the host has no default
    /// route.
    Unknown,
    /// No chain dropped the packet.
    Passed,
    /// Another program's chain dropped the packet.
    Dropped,
}

impl Probe {
    /// Sends a probe from `namespace`, which must be attached to the bridge.
    pub(crate) fn send(
        nftables: &mut Nftables,
        namespace: File,
        family: Family,
        now: Instant,
    ) -> io::Result<Self> {
        let before = Counts::read(nftables, family)?;
        send_from(&namespace, family)?;
        Ok(Self { family, namespace, sent: now, before, polls: 0, seen: false })
    }

    /// Returns the time of the next poll.
    pub(crate) fn due(&self) -> Instant {
        let last = POLL_SCHEDULE_MS.len() - 1;
        self.sent + Duration::from_millis(POLL_SCHEDULE_MS[self.polls.min(last)])
    }

    /// Reads the counters and resends the packet if it seems lost.
    pub(crate) fn poll(&mut self, nftables: &mut Nftables) -> ProbeResult {
        // The counters are missing if the table was just deleted.
        let Ok(now) = Counts::read(nftables, self.family) else { return ProbeResult::Unknown };
        let result = self.evaluate(now);
        if result == ProbeResult::Pending
            && !self.seen
            && self.polls > 1
            && send_from(&self.namespace, self.family).is_err()
        {
            return ProbeResult::Unknown;
        }
        result
    }

    fn evaluate(&mut self, now: Counts) -> ProbeResult {
        if now.passed > self.before.passed {
            return ProbeResult::Passed;
        }
        // A packet traverses both counters in one pass, so one that has not passed by the next poll
        // was dropped.
        if self.seen {
            return ProbeResult::Dropped;
        }
        self.seen = now.seen > self.before.seen;
        self.polls += 1;
        if self.polls < POLL_SCHEDULE_MS.len() {
            ProbeResult::Pending
        } else {
            ProbeResult::Unknown
        }
    }
}

fn send_from(namespace: &File, family: Family) -> io::Result<()> {
    netns::inside(namespace.try_clone()?, move || {
        let socket = match family {
            Family::V4 => UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?,
            Family::V6 => UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0))?,
        };
        socket.send_to(&[], (ProbeTarget::of(family).address, PROBE_PORT)).map(drop)
    })
}

impl Counts {
    fn read(nftables: &mut Nftables, family: Family) -> io::Result<Self> {
        let ProbeTarget { seen, passed, .. } = ProbeTarget::of(family);
        Ok(Self { seen: nftables.count(seen)?, passed: nftables.count(passed)? })
    }
}

/// Returns the forwarding mode after a probe of `family`.
pub(crate) fn next_mode(
    before: ForwardingMode,
    family: Family,
    poll: ProbeResult,
) -> ForwardingMode {
    match (family, poll) {
        (_, ProbeResult::Pending | ProbeResult::Unknown) => before,
        (Family::V4, ProbeResult::Passed) if before == ForwardingMode::ForwardedV4 => before,
        (_, ProbeResult::Passed) => ForwardingMode::Forwarded,
        (Family::V4, ProbeResult::Dropped) => ForwardingMode::Proxied,
        (Family::V6, ProbeResult::Dropped) => ForwardingMode::ForwardedV4,
    }
}

/// Returns instructions for a host firewall that drops the bridge's forwarded packets. The ufw rule
/// allows outbound traffic only, so ufw's other rules still decide which ports are open.
pub(crate) fn advice(bridge: &str) -> String {
    format!(
        "another firewall on this host drops forwarded packets: tasks in bridge mode have no \
         outbound connectivity, and published ports are served by a proxy that hides client \
         addresses. With ufw: `ufw route allow in on {bridge}`. With firewalld: `firewall-cmd \
         --permanent --zone=trusted --add-interface={bridge}; firewall-cmd --reload`. Otherwise, \
         accept `iifname {bridge}` and `oifname {bridge} ct status dnat` and established \
         connections in the chain that drops them. Except with ufw, every port that `stead doctor` \
         lists as public is then open; see docs/guides/public-server.md"
    )
}

#[cfg(test)]
mod tests {
    use stead_sys::clock;

    use super::*;

    fn probe() -> Probe {
        let before = Counts { seen: 3, passed: 2 };
        let namespace = File::open("/proc/self/ns/net").unwrap();
        Probe {
            family: Family::V4,
            namespace,
            sent: clock::monotonic(),
            before,
            polls: 0,
            seen: false,
        }
    }

    #[test]
    fn packet_counted_twice_has_passed() {
        assert_eq!(probe().evaluate(Counts { seen: 4, passed: 3 }), ProbeResult::Passed);
    }

    #[test]
    fn packet_seen_but_not_passed_by_the_next_poll_was_dropped() {
        let mut probe = probe();
        assert_eq!(probe.evaluate(Counts { seen: 4, passed: 2 }), ProbeResult::Pending);
        assert_eq!(probe.evaluate(Counts { seen: 4, passed: 2 }), ProbeResult::Dropped);
    }

    #[test]
    fn packet_never_seen_is_inconclusive() {
        let mut probe = probe();
        for _ in 1..POLL_SCHEDULE_MS.len() {
            assert_eq!(probe.evaluate(Counts { seen: 3, passed: 2 }), ProbeResult::Pending);
        }
        assert_eq!(probe.evaluate(Counts { seen: 3, passed: 2 }), ProbeResult::Unknown);
    }
}

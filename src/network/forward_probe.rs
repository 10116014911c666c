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
use super::nftables::Nat;
use super::rules::{Family, PROBE_PORT, ProbeTarget, Reach};

/// Times to poll the counters, in milliseconds after sending. The second poll usually decides. The
/// later ones resend a lost packet.
const LOOKS_MS: [u64; 8] = [0, 2, 20, 100, 300, 1100, 1200, 2300];

/// A probe in progress.
#[derive(Debug)]
pub(crate) struct Probe {
    pub(crate) family: Family,
    namespace: File,
    sent: Instant,
    before: Counts,
    looks: usize,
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
pub(crate) enum Look {
    /// Poll again at the due time.
    Later,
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
        nat: &mut Nat,
        namespace: File,
        family: Family,
        now: Instant,
    ) -> io::Result<Self> {
        let before = Counts::read(nat, family)?;
        send_from(&namespace, family)?;
        Ok(Self { family, namespace, sent: now, before, looks: 0, seen: false })
    }

    /// Returns the time of the next poll.
    pub(crate) fn due(&self) -> Instant {
        let last = LOOKS_MS.len() - 1;
        self.sent + Duration::from_millis(LOOKS_MS[self.looks.min(last)])
    }

    /// Reads the counters and resends the packet if it seems lost.
    pub(crate) fn look(&mut self, nat: &mut Nat) -> Look {
        // The counters are missing if the table was just deleted.
        let Ok(now) = Counts::read(nat, self.family) else { return Look::Unknown };
        let found = self.judge(now);
        if found == Look::Later
            && !self.seen
            && self.looks > 1
            && send_from(&self.namespace, self.family).is_err()
        {
            return Look::Unknown;
        }
        found
    }

    fn judge(&mut self, now: Counts) -> Look {
        if now.passed > self.before.passed {
            return Look::Passed;
        }
        // A packet traverses both counters in one pass, so one that has not passed by the next poll
        // was dropped.
        if self.seen {
            return Look::Dropped;
        }
        self.seen = now.seen > self.before.seen;
        self.looks += 1;
        if self.looks < LOOKS_MS.len() { Look::Later } else { Look::Unknown }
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
    fn read(nat: &mut Nat, family: Family) -> io::Result<Self> {
        let ProbeTarget { seen, passed, .. } = ProbeTarget::of(family);
        Ok(Self { seen: nat.count(seen)?, passed: nat.count(passed)? })
    }
}

/// Returns the forwarding mode after a probe of `family`.
pub(crate) fn reach(before: Reach, family: Family, look: Look) -> Reach {
    match (family, look) {
        (_, Look::Later | Look::Unknown) => before,
        (Family::V4, Look::Passed) if before == Reach::ForwardedV4 => before,
        (_, Look::Passed) => Reach::Forwarded,
        (Family::V4, Look::Dropped) => Reach::Proxied,
        (Family::V6, Look::Dropped) => Reach::ForwardedV4,
    }
}

/// Returns instructions for a host firewall that drops the bridge's forwarded packets.
pub(crate) fn advice(bridge: &str) -> String {
    format!(
        "another firewall on this host drops forwarded packets: tasks in bridge mode have no \
         outbound connectivity, and published ports are served by a proxy that hides client \
         addresses. With ufw: `ufw route allow in on {bridge}; ufw route allow out on \
         {bridge}`. With firewalld: `firewall-cmd --permanent --zone=trusted \
         --add-interface={bridge}; firewall-cmd --reload`. Otherwise, accept `iifname \
         {bridge}` and `oifname {bridge}` in the chain that drops them"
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
            looks: 0,
            seen: false,
        }
    }

    #[test]
    fn what_passed_was_forwarded() {
        assert_eq!(probe().judge(Counts { seen: 4, passed: 3 }), Look::Passed);
    }

    #[test]
    fn what_was_seen_and_did_not_pass_by_the_next_look_was_dropped() {
        let mut probe = probe();
        assert_eq!(probe.judge(Counts { seen: 4, passed: 2 }), Look::Later);
        assert_eq!(probe.judge(Counts { seen: 4, passed: 2 }), Look::Dropped);
    }

    #[test]
    fn what_never_came_says_nothing() {
        let mut probe = probe();
        for _ in 1..LOOKS_MS.len() {
            assert_eq!(probe.judge(Counts { seen: 3, passed: 2 }), Look::Later);
        }
        assert_eq!(probe.judge(Counts { seen: 3, passed: 2 }), Look::Unknown);
    }
}

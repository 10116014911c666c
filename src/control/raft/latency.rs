//! Derives the leader lease from the response times of the voters. The other timeouts are
//! proportional to the lease.
//!
//! A response time includes the network, both runtimes and any pending fsync, so an overloaded
//! server counts as a distant one. Leaders and candidates measure it. Followers send no calls, and
//! adopt the lease in the leader's heartbeats.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::time::Duration;

use stead_sys::sort::Order as _;

/// Round trips per lease. One heartbeat is in flight at a time, so the newest acknowledged one can
/// be two round trips and an interval old.
pub(crate) const LEASE_ROUND_TRIPS: u32 = 4;
/// Limits a measured lease, so that two elections fit in a fencing lease.
const MAX_LEASE: Duration = Duration::from_secs(5);
/// Time in which a measurement loses half its weight.
const HALF_LIFE: Duration = Duration::from_secs(10);

/// A maximum that decays.
#[derive(Debug, Clone, Copy, Default)]
struct Peak {
    value: Duration,
    at: Duration,
}

impl Peak {
    fn get(self, now: Duration) -> Duration {
        self.value.mul_f64((-now.saturating_sub(self.at).div_duration_f64(HALF_LIFE)).exp2())
    }

    fn raise(&mut self, value: Duration, now: Duration) {
        *self = Self { value: value.max(self.get(now)), at: now };
    }
}

#[derive(Debug, Default)]
struct Samples {
    /// The two slowest responses. The faster one counts, so that a single stall has no effect.
    slowest: [Peak; 2],
    /// Time of the last counted response.
    last: Duration,
    is_voter: bool,
}

/// One server's measurements. All times are relative to its start.
#[derive(Debug, Default)]
pub(crate) struct Latency {
    minimum: Duration,
    peers: BTreeMap<u64, Samples>,
    agreed: Peak,
}

impl Latency {
    /// `minimum` is the configured lease.
    pub(crate) fn new(minimum: Duration) -> Self {
        Self { minimum, ..Self::default() }
    }

    /// Records a response. Calls that overlap have met the same stall, and count once.
    pub(crate) fn record(&mut self, peer: u64, is_voter: bool, sent: Duration, now: Duration) {
        let samples = self.peers.entry(peer).or_default();
        if sent >= samples.last {
            (samples.last, samples.is_voter) = (now, is_voter);
            samples.slowest.order_by_key(|peak| peak.get(now));
        }
        samples.slowest[0].raise(now.saturating_sub(sent), now);
    }

    /// Returns the lease that the voters and `peer` need. A distant learner slows no election.
    pub(crate) fn needed(&self, peer: Option<u64>, now: Duration) -> Duration {
        let peers = self.peers.iter().filter(|(id, it)| it.is_voter || Some(**id) == peer);
        let round_trips = peers.map(|(_, it)| it.slowest[0].get(now).min(it.slowest[1].get(now)));
        self.minimum.max(MAX_LEASE.min(round_trips.max().unwrap_or_default() * LEASE_ROUND_TRIPS))
    }

    /// Records a lease that the leader has sent, or that a voter has acknowledged.
    pub(crate) fn agree(&mut self, lease: Duration, now: Duration) {
        self.agreed.raise(lease, now);
    }

    /// Returns the lease that both a leader and its follower have.
    pub(crate) fn agreed(&self, now: Duration) -> Duration {
        self.agreed.get(now).max(self.minimum)
    }

    pub(crate) fn lease(&self, now: Duration) -> Duration {
        self.needed(None, now).max(self.agreed(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn lease_follows_repeated_delays_and_recovers() {
        let mut latency = Latency::new(SECOND);
        latency.record(1, true, Duration::ZERO, SECOND);
        latency.record(1, true, Duration::ZERO, SECOND);
        assert_eq!(latency.lease(SECOND), SECOND, "one stall has no effect");
        latency.record(1, true, SECOND, SECOND * 2);
        assert!(latency.lease(SECOND * 2) > SECOND * 3);
        assert_eq!(latency.agreed(SECOND * 2), SECOND);
        assert_eq!(latency.lease(SECOND * 30), SECOND);
    }

    #[test]
    fn distant_learner_affects_only_itself() {
        let mut latency = Latency::new(SECOND);
        latency.record(1, false, Duration::ZERO, SECOND);
        latency.record(1, false, SECOND, SECOND * 2);
        assert_eq!(latency.lease(SECOND * 2), SECOND);
        assert!(latency.needed(Some(1), SECOND * 2) > SECOND * 3);
    }
}

//! The rules of the fencing lease, which keeps a job from running on two nodes in a failover.
//!
//! ```text
//! node    sends ─────────────────── LEASE ────────────────▶ tasks are killed
//! leader        records ─▶ confirms its quorum ─▶ reads the revocations ─▶ responds
//!                  └──────────────────────── WAIT ───────────────────────▶ failover may start them
//! ```
//!
//! A failover stores its revocation first, and then reads the [`Ledger`]. Each request is therefore
//! either refused or waited for. An earlier leader confirmed its quorum before this term began, so
//! the start of the term stands for all its grants. Times are readings of one host's own clock, and
//! are never compared across hosts.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use stead_model::NodeId;

/// Time from the sending of a granted request until the tasks are killed.
pub const LEASE: Duration = stead_model::fencing::LEASE;
/// Time between a node's requests.
pub const RENEWAL_INTERVAL: Duration = Duration::from_secs(2);
/// Covers [`LEASE`] if the node's clock is 10 % slow and the leader's 10 % fast, and over a second
/// for the kill. chrony slews a clock by up to 8.3 %.
pub const WAIT: Duration = Duration::from_secs(26);
/// Longest time without a quorum that still counts towards the silence of a node.
const MAX_GAP: Duration = Duration::from_secs(5);

/// The leader's response for one allocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Grant {
    Run,
    /// The allocation is stopped or unknown. Its tasks get their grace period, but an expired lease
    /// stays expired, because the data may have failed over.
    Finish,
    Revoked,
}

impl Grant {
    /// Returns the deadline that replaces `current`, if the request from `sent` has extended it.
    pub fn deadline(self, current: Duration, sent: Duration, now: Duration) -> Option<Duration> {
        let is_granted = self == Self::Run || (self == Self::Finish && now < current);
        Some(sent + LEASE).filter(|new| is_granted && *new > current.max(now))
    }
}

/// A moment of a leader's term.
#[derive(Debug, Clone, Copy)]
struct Moment {
    at: Duration,
    /// Total time for which the leader had been able to grant leases.
    served: Duration,
}

/// The requests that a leader has received in one term.
#[derive(Debug, Clone)]
pub struct Ledger {
    start: Moment,
    last_poll: Moment,
    requests: BTreeMap<NodeId, Moment>,
    /// The nodes whose silence had a known cause at the last poll.
    excused: BTreeSet<NodeId>,
}

impl Ledger {
    /// `now` is any time after the election.
    pub fn new(now: Duration) -> Self {
        let start = Moment { at: now, served: Duration::ZERO };
        Self { start, last_poll: start, requests: BTreeMap::new(), excused: BTreeSet::new() }
    }

    /// Records a request. Call it before reading the revocations.
    pub fn record(&mut self, node: &NodeId, now: Duration) {
        let served = self.last_poll.served;

        self.requests.insert(node.clone(), Moment { at: now, served });
    }

    fn last_request(&self, node: &NodeId) -> Moment {
        self.requests.get(node).copied().unwrap_or(self.start)
    }

    /// Returns the time after which no lease that the node has requested so far is in effect.
    pub fn expiry(&self, node: &NodeId) -> Duration {
        self.last_request(node).at + WAIT
    }

    /// Returns whether the node has sent a request in this term.
    #[doc(hidden)]
    pub fn knows(&self, node: &NodeId) -> bool {
        self.requests.contains_key(node)
    }

    /// Like [`Self::is_silent`], but a node that is expected back has `grace` to return. When that
    /// ends, its agent has returned, and has the usual time for its first request.
    #[doc(hidden)]
    pub fn is_overdue(&mut self, node: &NodeId, now: Duration, grace: Option<Duration>) -> bool {
        if grace.is_some() {
            self.excused.insert(node.clone());
        } else if self.excused.remove(node) {
            self.record(node, now);
        }
        self.is_silent(node, now) && now >= self.last_request(node).at + grace.unwrap_or_default()
    }

    /// Returns whether the node has let its leases expire. Call it every second while the leader
    /// has its quorum: a leader's own outage does not count against the nodes.
    pub fn is_silent(&mut self, node: &NodeId, now: Duration) -> bool {
        let gap = now.saturating_sub(std::mem::replace(&mut self.last_poll.at, now));
        if gap <= MAX_GAP {
            self.last_poll.served += gap;
        }
        now >= self.expiry(node) && self.last_poll.served >= self.last_request(node).served + WAIT
    }
}

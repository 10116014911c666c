//! Measures the age of a copy without trusting a wall clock.
//!
//! The leader and the standby each stamp a copy with their time since boot. Either can compute its
//! age until it reboots. Only if neither can, the age is an estimate.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use stead_feature::Store;
use stead_feature::calls::json_body;
use stead_http::node_api::NodeApiResult;
use stead_model::NodeId;
use stead_sys::clock;

use super::record::Replica;
use crate::feature::Moves;
use crate::feature::leader::remote::Remote;

/// Timeout of the request for a node's clocks.
const TIMEOUT: Duration = Duration::from_secs(2);

/// A reading of the clocks of one host.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stamp {
    boot_id: String,
    since_boot: Duration,
    since_epoch: Duration,
}

/// An instant at or before that of a copy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Taken {
    pub leader: Stamp,
    pub standby: Stamp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Age {
    pub duration: Duration,
    /// Whether it depends on wall clocks.
    pub is_estimated: bool,
}

impl Stamp {
    pub(crate) fn now() -> Self {
        let boot_id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id");
        Self {
            boot_id: boot_id.unwrap_or_default().trim().to_owned(),
            since_boot: clock::boot_time(),
            since_epoch: Duration::from_nanos(clock::unix_nanos().try_into().unwrap_or_default()),
        }
    }

    /// Reads the clocks of a node.
    pub(super) async fn of(cx: &Moves, store: &Store, node: &NodeId) -> NodeApiResult<Self> {
        Remote { cx, store, node, move_id: "" }.put("clock", json_body(&())).await
    }

    pub(super) fn plus(mut self, time: Duration) -> Self {
        self.since_boot = self.since_boot.saturating_add(time);
        self.since_epoch = self.since_epoch.saturating_add(time);
        self
    }

    /// Returns the time since a stamp of the same boot.
    fn since(&self, earlier: &Self) -> Option<Age> {
        let is_comparable = !self.boot_id.is_empty() && self.boot_id == earlier.boot_id;
        let duration = self.since_boot.checked_sub(earlier.since_boot).filter(|_| is_comparable)?;
        Some(Age { duration, is_estimated: false })
    }
}

impl Taken {
    /// Returns the age from the current clocks of the leader, and of the standby if it responds.
    fn age(&self, leader: &Stamp, standby: Option<&Stamp>) -> Age {
        let clocks = || [leader].into_iter().chain(standby);
        let exact =
            clocks().find_map(|now| now.since(&self.leader).or_else(|| now.since(&self.standby)));
        exact.unwrap_or_else(|| {
            let earliest = self.leader.since_epoch.min(self.standby.since_epoch);
            let by_wall_clock = clocks().map(|now| now.since_epoch.saturating_sub(earliest));
            // The standby has rebooted since the copy.
            let longest = by_wall_clock.chain(standby.map(|now| now.since_boot)).max();
            Age { duration: longest.unwrap_or_default(), is_estimated: true }
        })
    }
}

/// Returns the age of a copy. A new leader queries the standby for it.
pub(crate) async fn of(cx: &Moves, store: &Store, copy: &Replica) -> Age {
    let local = copy.taken.age(&Stamp::now(), None);
    if !local.is_estimated {
        return local;
    }
    let sent = clock::monotonic();
    let standby = tokio::time::timeout(TIMEOUT, Stamp::of(cx, store, &copy.plan.target)).await;
    let standby = standby.ok().and_then(Result::ok).map(|stamp| stamp.plus(sent.elapsed()));
    copy.taken.age(&Stamp::now(), standby.as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stamp(boot_id: &str, since_boot: u64, since_epoch: u64) -> Stamp {
        let [since_boot, since_epoch] = [since_boot, since_epoch].map(Duration::from_secs);
        Stamp { boot_id: boot_id.to_owned(), since_boot, since_epoch }
    }

    fn age(leader: &Stamp, standby: Option<&Stamp>) -> (u64, bool) {
        let taken = Taken { leader: stamp("a", 100, 50_000), standby: stamp("b", 700, 50_000) };
        let age = taken.age(leader, standby);
        (age.duration.as_secs(), age.is_estimated)
    }

    #[test]
    fn wall_clocks_do_not_change_the_age() {
        for wall in [0, 50_030, 90_000] {
            assert_eq!(age(&stamp("a", 130, wall), None), (30, false));
            assert_eq!(age(&stamp("b", 730, wall), None), (30, false));
            assert_eq!(age(&stamp("c", 5, wall), Some(&stamp("b", 730, wall))), (30, false));
        }
    }

    #[test]
    fn after_reboots_the_longest_estimate_counts() {
        assert_eq!(age(&stamp("c", 5, 0), Some(&stamp("d", 9, 50_060))), (60, true));
        assert_eq!(age(&stamp("c", 5, 0), Some(&stamp("d", 9, 0))), (9, true));
    }
}

//! Reports of changes to the host's network that the agent cannot repair for good.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use stead_model::Node;

/// Prefix of the node attributes that describe a fault. The rest of the name is the faulty part.
pub const ATTRIBUTE_PREFIX: &str = "unique.stead.network_fault.";

/// Number of repairs after which an object counts as contested.
const CONTESTED_REPAIRS: u32 = 5;
/// An object's count starts again after this time without a repair.
const QUIET_TIME: Duration = Duration::from_mins(5);
/// Repairs within this time count once, because one reload can consist of many changes.
const BURST_TIME: Duration = Duration::from_millis(400);
/// Time from a change to its repair. It batches the notifications of starting tasks.
const MIN_DELAY: Duration = Duration::from_millis(500);
const MAX_DOUBLINGS: u32 = 4;

/// Returns the faults that a node has reported.
pub fn faults(node: &Node) -> Vec<String> {
    let found = node.attributes.iter().filter(|(name, _)| name.starts_with(ATTRIBUTE_PREFIX));
    found.map(|(_, fault)| fault.clone()).collect()
}

/// Count and last time of the recent repairs, by the name of the object.
#[derive(Debug, Default)]
pub(crate) struct Repairs(BTreeMap<String, (u32, Instant)>);

impl Repairs {
    /// Records and logs a repair.
    pub(crate) fn record(&mut self, object: &str, now: Instant) {
        self.expire(now);
        let (count, last) = self.0.entry(object.to_owned()).or_insert((0, now));
        if *count == 0 || now >= *last + BURST_TIME {
            (*count, *last) = (count.saturating_add(1), now);
            if *count <= CONTESTED_REPAIRS {
                tracing::warn!(object, "network: repairing a change by another program");
            }
        }
    }

    pub(crate) fn expire(&mut self, now: Instant) {
        self.0.retain(|_, (_, last)| now < *last + QUIET_TIME);
    }

    /// Returns the next time at which [`Self::expire`] has an effect.
    pub(crate) fn due(&self) -> Option<Instant> {
        self.0.values().map(|(_, last)| *last + QUIET_TIME).min()
    }

    /// Returns the time from a change to its repair, which grows while an object is contested.
    pub(crate) fn delay(&self) -> Duration {
        let most = self.0.values().map(|(count, _)| *count).max().unwrap_or_default();
        MIN_DELAY * 2_u32.pow(most.saturating_sub(CONTESTED_REPAIRS).min(MAX_DOUBLINGS))
    }

    /// Describes each contested object.
    pub(crate) fn faults(&self) -> impl Iterator<Item = String> {
        let contested = self.0.iter().filter(|(_, (count, _))| *count >= CONTESTED_REPAIRS);
        contested.map(|(object, _)| format!("another program keeps changing {object}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_repairs_are_reported_and_slowed_until_they_stop() {
        let (mut repairs, start) = (Repairs::default(), stead_sys::clock::monotonic());
        for second in 0..100 {
            assert_eq!(repairs.faults().count(), usize::from(second >= 5));
            repairs.record("burst", start);
            repairs.record("fight", start + Duration::from_secs(second));
        }
        assert_eq!(repairs.delay(), Duration::from_secs(8));
        repairs.expire(start + QUIET_TIME * 2);
        assert_eq!((repairs.due(), repairs.delay()), (None, MIN_DELAY));
    }
}

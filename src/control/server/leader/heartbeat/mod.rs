//! Tracks node heartbeat deadlines.
//!
//! ```text
//! registration or heartbeat ──▶ alive until ttl + grace ──no heartbeat──▶ missed (marked down)
//!                                   ▲ failover_ttl instead: after a leader change, a stall or a loss of quorum
//! ```
//!
//! Pure: no I/O, clock or randomness.

pub(crate) mod runner;

use std::collections::{BTreeSet, HashMap};

use stead_model::{Nanos, NodeId, Timestamp};
use stead_scheduler::rng::Rng;

/// Heartbeat timing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeartbeatConfig {
    /// Minimum heartbeat TTL.
    pub min_ttl: Nanos,
    /// Target for the total heartbeat rate of all nodes, per second.
    pub max_per_second: u32,
    /// Extra time allowed after the TTL.
    pub grace: Nanos,
    /// TTL granted to every node after a leader change.
    pub failover_ttl: Nanos,
}

impl Default for HeartbeatConfig {
    fn default() -> Self {
        Self {
            min_ttl: Nanos::from_secs(10),
            max_per_second: 50,
            grace: Nanos::from_secs(10),
            // A thousand nodes all heartbeat within 50 s. This also delays the replacement of
            // allocations that ran on a lost leader's host.
            failover_ttl: Nanos::from_secs(60),
        }
    }
}

impl HeartbeatConfig {
    /// Returns the configuration with `failover_ttl` extended to fit a cluster of this many nodes.
    #[must_use]
    pub fn of(self, nodes: usize) -> Self {
        let nodes = i64::try_from(nodes).unwrap_or(i64::MAX);
        let round = nodes.saturating_mul(1_000_000_000) / i64::from(self.max_per_second.max(1));
        let all = Nanos(round.saturating_add(self.grace.0));
        Self { failover_ttl: self.failover_ttl.max(all), ..self }
    }
}

/// A tick that is late by more than this indicates a suspend or a clock change rather than load.
const MAX_TICK_DELAY: Nanos = Nanos::from_secs(2);

/// Heartbeat deadlines of all live nodes.
#[derive(Debug)]
pub struct Heartbeats {
    config: HeartbeatConfig,
    due: BTreeSet<(Timestamp, NodeId)>,
    nodes: HashMap<NodeId, Timestamp>,
    seed: Rng,
    /// The time of the last tick.
    last_tick: Timestamp,
}

impl Heartbeats {
    /// Creates an empty tracker.
    pub fn new(config: HeartbeatConfig, seed: u64) -> Self {
        let seed = Rng::new(seed);
        Self {
            config,
            due: BTreeSet::new(),
            nodes: HashMap::new(),
            seed,
            last_tick: Timestamp::NEVER,
        }
    }

    /// Grants the node the failover TTL. A new leader calls this for each node in the state.
    pub fn expect(&mut self, node: NodeId, now: Timestamp) {
        self.set(node, now.plus(self.config.failover_ttl));
    }

    /// Records a heartbeat and returns the next TTL. The TTL grows with the number of nodes, and is
    /// jittered to spread the heartbeats out.
    pub fn heard(&mut self, node: NodeId, now: Timestamp) -> Nanos {
        let nodes = i64::try_from(self.nodes.len()).unwrap_or(i64::MAX);
        let spread =
            nodes.saturating_mul(1_000_000_000) / i64::from(self.config.max_per_second.max(1));
        let base = self.config.min_ttl.0.max(spread);
        let jitter = i64::from(self.seed.below(1_000_000));
        let ttl = Nanos(base + base / 1_000_000 * jitter);
        self.set(node, now.plus(ttl).plus(self.config.grace));
        ttl
    }

    /// Reports a missed node again after `wait`, unless it heartbeats first. Used while its status
    /// change is not final.
    pub fn expect_within(&mut self, node: NodeId, wait: Nanos, now: Timestamp) {
        if !self.nodes.contains_key(&node) {
            self.set(node, now.plus(wait));
        }
    }

    /// Grants every node the failover TTL, after a period in which this server could not receive
    /// heartbeats.
    pub fn excuse(&mut self, now: Timestamp) {
        let nodes: Vec<NodeId> = self.nodes.keys().cloned().collect();
        for node in nodes {
            self.expect(node, now);
        }
    }

    fn set(&mut self, node: NodeId, at: Timestamp) {
        if let Some(before) = self.nodes.insert(node.clone(), at) {
            self.due.remove(&(before, node.clone()));
        }
        self.due.insert((at, node));
    }

    /// Stops tracking a node that is down or deleted.
    pub fn forget(&mut self, node: &NodeId) {
        if let Some(at) = self.nodes.remove(node) {
            self.due.remove(&(at, node.clone()));
        }
    }

    /// Returns the nodes that missed their deadline.
    ///
    /// A very late tick means that this server was suspended or its clock was changed, so all
    /// deadlines are reset instead. The same applies when the clock jumps backwards, which would
    /// otherwise postpone every deadline.
    pub fn tick(&mut self, now: Timestamp) -> Vec<NodeId> {
        let is_set_back = std::mem::replace(&mut self.last_tick, now).since(now) > MAX_TICK_DELAY;
        if is_set_back || self.deadline().is_some_and(|due| now.since(due) > MAX_TICK_DELAY) {
            self.excuse(now);
        }
        let mut missed = Vec::new();
        while let Some((_, node)) = self.due.first().cloned().filter(|(at, _)| *at <= now) {
            self.forget(&node);
            missed.push(node);
        }
        missed
    }

    /// Returns the time at which [`Self::tick`] is next due.
    pub fn deadline(&self) -> Option<Timestamp> {
        self.due.first().map(|(at, _)| *at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(1_000_000_000_000);

    #[test]
    fn timely_heartbeats_never_expire() {
        let mut beats = Heartbeats::new(HeartbeatConfig::default(), 1);
        let mut now = NOW;
        for _ in 0..50 {
            let ttl = beats.heard("a".into(), now);
            assert!((10..=20).contains(&(ttl.0 / 1_000_000_000)));
            now = now.plus(ttl);
            assert!(beats.tick(now).is_empty());
        }
        let due = beats.deadline().unwrap();
        assert_eq!(beats.tick(due), ["a".into()]);
        assert_eq!(beats.deadline(), None);
    }

    #[test]
    fn missed_node_is_reported_until_committed() {
        let mut beats = Heartbeats::new(HeartbeatConfig::default(), 1);
        beats.heard("a".into(), NOW);
        let due = beats.deadline().unwrap();
        assert_eq!(beats.tick(due), ["a".into()]);
        beats.expect_within("a".into(), Nanos::from_secs(1), due);
        let due = beats.deadline().unwrap();
        assert_eq!(beats.tick(due), ["a".into()]);
        beats.heard("a".into(), due);
        beats.expect_within("a".into(), Nanos::from_secs(1), due);
        assert!(beats.tick(due.plus(Nanos::from_secs(2))).is_empty(), "the node reconnected");
    }

    #[test]
    fn stalled_server_resets_all_deadlines() {
        let mut beats = Heartbeats::new(HeartbeatConfig::default(), 1);
        beats.heard("a".into(), NOW);
        let woken = beats.deadline().unwrap().plus(Nanos::from_secs(5));
        assert!(beats.tick(woken).is_empty());
        let due = beats.deadline().unwrap();
        assert_eq!(due, woken.plus(HeartbeatConfig::default().failover_ttl));
        assert_eq!(beats.tick(due), ["a".into()]);
    }

    #[test]
    fn backward_clock_jump_does_not_postpone_deadlines() {
        let mut beats = Heartbeats::new(HeartbeatConfig::default(), 1);
        let before = NOW.plus(Nanos::from_secs(3600));
        beats.heard("a".into(), before);
        assert!(beats.tick(before).is_empty() && beats.tick(NOW).is_empty());
        assert_eq!(beats.tick(NOW.plus(HeartbeatConfig::default().failover_ttl)), ["a".into()]);
    }

    #[test]
    fn loss_of_quorum_resets_all_deadlines() {
        let mut beats = Heartbeats::new(HeartbeatConfig::default(), 1);
        beats.heard("a".into(), NOW);
        let due = beats.deadline().unwrap();
        beats.excuse(due);
        assert!(beats.tick(due).is_empty());
        assert_eq!(beats.deadline(), Some(due.plus(HeartbeatConfig::default().failover_ttl)));
    }

    #[test]
    fn ttl_grows_with_the_node_count() {
        let mut beats = Heartbeats::new(HeartbeatConfig::default(), 1);
        for i in 0..1000 {
            beats.expect(NodeId::from(i.to_string()), NOW);
        }
        assert!(beats.heard("0".into(), NOW) >= Nanos::from_secs(20));
    }
}

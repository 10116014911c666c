//! Node scoring. Each component is roughly in the range -1 to 1, and the final score is their mean.
//! Pure: no I/O, clock or randomness.

use std::borrow::Cow;
use std::collections::BTreeMap;

use smallvec::SmallVec;
use stead_model::metric::NodeScore;
use stead_model::usage::{Capacity, PeakResources};
use stead_model::{Affinity, Job, Node, NodeId, TaskGroup};

use super::constraint::ConstraintCache;
use super::input::Algorithm;

/// Maximum raw bin-packing score, before normalization to 0..1.
const BINPACK_MAX: f64 = 18.0;

/// Accumulates the score of one node.
#[derive(Debug, Clone, Default)]
pub struct Score {
    /// Components reported in placement metrics.
    reported: SmallVec<[(&'static str, f64); 4]>,
    sum: f64,
    parts: f64,
}

impl Score {
    /// Adds a component to the mean.
    pub fn count(&mut self, name: &'static str, value: f64) {
        self.show(name, value);
        self.sum += value;
        self.parts += 1.0;
    }

    /// Reports a component without adding it to the mean.
    pub fn show(&mut self, name: &'static str, value: f64) {
        self.reported.push((name, value));
    }

    /// Reports a component, and adds it to the mean unless it is zero.
    pub fn count_or_show(&mut self, name: &'static str, value: f64) {
        if value == 0.0 { self.show(name, value) } else { self.count(name, value) }
    }

    /// Returns the mean of the counted components.
    pub fn mean(&self) -> f64 {
        if self.parts == 0.0 { 0.0 } else { self.sum / self.parts }
    }

    /// Converts the score for placement metrics.
    pub fn explain(&self, node: &NodeId) -> NodeScore {
        // `collect` would first sort a temporary copy.
        let mut scores = BTreeMap::new();
        scores.extend(self.reported.iter().map(|(name, value)| (Cow::Borrowed(*name), *value)));
        NodeScore { node_id: node.clone(), scores, norm_score: self.mean() }
    }
}

/// Scores the node's utilization after placement, from 0 to 1, with Google's `BestFit` v3.
pub fn packing(algorithm: Algorithm, capacity: &Capacity, taken: PeakResources) -> f64 {
    let free = |taken: i64, has: i64| {
        if has <= 0 { 0.0 } else { 1.0 - as_f64(taken) / as_f64(has) }
    };
    let (cpu, memory) = (free(taken.cpu, capacity.cpu), free(taken.memory, capacity.memory));
    let total = 10f64.powf(cpu) + 10f64.powf(memory);
    let score = match algorithm {
        Algorithm::Binpack => 20.0 - total,
        Algorithm::Spread => total - 2.0,
    };
    score.clamp(0.0, BINPACK_MAX) / BINPACK_MAX
}

/// Penalty for placing another allocation of a group on the same node.
pub fn anti_affinity(already: i64, desired: i64) -> f64 {
    if already == 0 { 0.0 } else { -(as_f64(already) + 1.0) / as_f64(desired.max(1)) }
}

/// Returns the affinities of a group, including those of its job and tasks.
pub fn affinities(job: &Job, group: &TaskGroup) -> Vec<Affinity> {
    let tasks = group.tasks.iter().flat_map(|task| &task.affinities);
    job.affinities.iter().chain(&group.affinities).chain(tasks).cloned().collect()
}

/// Returns the weights of the affinities that `node` matches, as a fraction of the total weight.
pub fn affinity(node_affinities: &[Affinity], node: &Node, cache: &mut ConstraintCache) -> f64 {
    let all: f64 = node_affinities.iter().map(|w| f64::from(w.weight).abs()).sum();
    let met: f64 = node_affinities
        .iter()
        .filter(|entry| cache.matches(node, entry))
        .map(|entry| f64::from(entry.weight))
        // `sum` of an empty iterator would be -0.
        .fold(0.0, |sum, weight| sum + weight);
    if all == 0.0 { 0.0 } else { met / all }
}

/// Converts MHz, MiB or a count. These are far below 2⁵³, so no precision is lost.
#[expect(clippy::cast_precision_loss, reason = "MHz, MiB and counts are small")]
pub fn as_f64(number: i64) -> f64 {
    number as f64
}

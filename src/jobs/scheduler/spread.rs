//! Scores nodes for `spread`, which distributes a group over the values of an attribute.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::sync::Arc;

use stead_model::{Allocation, Job, Node, TaskGroup};

use super::constraint::resolve;
use super::distinct::PropertySet;
use super::input::Lookup;

/// The spreads of one group, including the job's.
#[derive(Debug, Clone)]
pub struct Spreads(Vec<SpreadState>);

#[derive(Debug, Clone)]
struct SpreadState {
    usage: PropertySet,
    /// Desired allocation count per value. The key `None` covers all other values. Empty for an
    /// even spread.
    desired: BTreeMap<Option<String>, f64>,
    /// This spread's fraction of the total weight.
    share: f64,
}

impl Spreads {
    /// Builds the spreads of `group`, counting the job's existing allocations.
    pub fn of(
        job: &Job,
        group: &TaskGroup,
        allocs: &[Arc<Allocation>],
        lookup: &dyn Lookup,
    ) -> Self {
        let spreads: Vec<_> = group.spreads.iter().chain(&job.spreads).collect();
        let weights: f64 = spreads.iter().map(|s| f64::from(s.weight)).sum();
        let count = as_f64(group.count);
        let state = |spread: &&stead_model::Spread| {
            let mut desired: BTreeMap<Option<String>, f64> = spread
                .targets
                .iter()
                .map(|t| (Some(t.value.clone()), f64::from(t.percent) / 100.0 * count))
                .collect();
            let sum: f64 = desired.values().sum();
            if sum > 0.0 && sum < count {
                desired.insert(None, count - sum);
            }
            let allocs = allocs.iter().map(|a| &**a);
            SpreadState {
                usage: PropertySet::of(&spread.attribute, Some(&group.name), allocs, lookup),
                desired,
                share: f64::from(spread.weight) / weights,
            }
        };
        Self(spreads.iter().map(state).collect())
    }

    /// Whether the group has no spreads.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Records that an allocation of `group` is added to (`by` = 1) or removed from (`by` = -1)
    /// `node`.
    pub fn change(&mut self, group: &str, node: &Node, by: i64) {
        self.0.iter_mut().for_each(|state| state.usage.change(group, node, by));
    }

    /// Sums the scores of `node` over all spreads. As in Nomad, a missing attribute scores -1.
    pub fn score(&self, node: &Node) -> f64 {
        self.0.iter().map(|state| state.score(node)).sum()
    }
}

impl SpreadState {
    fn score(&self, node: &Node) -> f64 {
        let Some(value) = resolve(&self.usage.attribute, node) else { return -1.0 };
        if self.desired.is_empty() {
            return self.even_score(value);
        }
        let named = self.desired.get(&Some(value.to_owned()));
        let (wanted, used) = match (named, self.desired.get(&None)) {
            (Some(wanted), _) => (*wanted, self.usage.used(value)),
            (None, Some(rest)) => (*rest, self.untargeted_count()),
            (None, None) => return -1.0,
        };
        if wanted == 0.0 {
            return -1.0;
        }
        (wanted - as_f64(used + 1)) / wanted * self.share
    }

    /// Counts the allocations on values without an explicit target.
    fn untargeted_count(&self) -> i64 {
        let counts = self.usage.counts().iter();
        let rest = counts.filter(|(value, _)| !self.desired.contains_key(&Some((*value).clone())));
        rest.map(|(_, count)| count).sum()
    }

    /// Scores an even spread as Nomad does: unweighted, positive for the least used values, and -1
    /// if all are equal.
    fn even_score(&self, value: &str) -> f64 {
        let counts = self.usage.counts();
        let (Some(&min), Some(&max)) = (counts.values().min(), counts.values().max()) else {
            return 0.0;
        };
        let current = self.usage.used(value);
        if current != min {
            as_f64(min - current) / as_f64(min)
        } else if min == max {
            -1.0
        } else {
            as_f64(max - min) / as_f64(min)
        }
    }
}

/// Allocation counts are far below 2⁵³, so no precision is lost.
#[expect(clippy::cast_precision_loss, reason = "counts of allocations are small")]
fn as_f64(count: i64) -> f64 {
    count as f64
}

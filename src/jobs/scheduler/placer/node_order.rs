//! The order in which candidate nodes are visited. Pure: no I/O, clock or randomness.

use crate::rng::Rng;

/// Cycles through all indices of a list in a seeded order, in constant memory. It starts at a
/// random index and advances by a step that is coprime with the length.
#[derive(Debug)]
pub(super) struct NodeOrder {
    count: u32,
    step: u32,
    next: u32,
}

impl NodeOrder {
    pub(super) fn new(count: u32, seed: &mut Rng) -> Self {
        let mut step = 1;
        if count > 2 {
            step = 1 + seed.below(count - 1);
            // About 60% of random steps are coprime with the length.
            while gcd(count, step) != 1 {
                step = 1 + seed.below(count - 1);
            }
        }
        Self { count, step, next: seed.below(count) }
    }

    pub(super) fn len(&self) -> u32 {
        self.count
    }

    /// Returns the next index, or 0 if the list is empty.
    pub(super) fn next(&mut self) -> u32 {
        let index = self.next;
        // Avoid computing the sum when it could overflow.
        let left = self.count - index;
        self.next = if self.step < left { index + self.step } else { self.step - left };
        index
    }
}

fn gcd(a: u32, b: u32) -> u32 {
    if b == 0 { a } else { gcd(b, a % b) }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_cycle_visits_every_index_once() {
        for count in (1..=60).chain([1000, 4096]) {
            let mut order = NodeOrder::new(count, &mut Rng::new(u64::from(count)));
            let first: Vec<u32> = (0..count).map(|_| order.next()).collect();
            let second: Vec<u32> = (0..count).map(|_| order.next()).collect();
            assert_eq!(first.iter().copied().collect::<BTreeSet<_>>(), (0..count).collect());
            assert_eq!(first, second, "{count} nodes");
        }
    }

    #[test]
    fn first_indices_are_uniformly_distributed() {
        let mut seen = [0u32; 50];
        for seed in 0..20_000 {
            let mut order = NodeOrder::new(50, &mut Rng::new(seed));
            (0..6).for_each(|_| seen[order.next() as usize] += 1);
        }
        // The expected count is 2,400.
        assert!(seen.iter().all(|count| (2_100..2_700).contains(count)), "{seen:?}");
    }
}

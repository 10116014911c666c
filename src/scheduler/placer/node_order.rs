//! The order in which candidate nodes are visited. Pure: no I/O, clock or randomness.

use crate::rng::Sequence;

/// Cycles through all indices of a list in a seeded order, in constant memory. It starts at a
/// random index and advances by a step that is coprime with the length.
#[derive(Debug)]
pub(super) struct Walk {
    places: u32,
    step: u32,
    next: u32,
}

impl Walk {
    pub(super) fn new(places: u32, seed: &mut Sequence) -> Self {
        let mut step = 1;
        if places > 2 {
            step = 1 + seed.below(places - 1);
            // About 60% of random steps are coprime with the length.
            while divisor(places, step) != 1 {
                step = 1 + seed.below(places - 1);
            }
        }
        Self { places, step, next: seed.below(places) }
    }

    pub(super) fn len(&self) -> u32 {
        self.places
    }

    /// Returns the next index, or 0 if the list is empty.
    pub(super) fn next(&mut self) -> u32 {
        let place = self.next;
        // Avoid computing the sum when it could overflow.
        let left = self.places - place;
        self.next = if self.step < left { place + self.step } else { self.step - left };
        place
    }
}

fn divisor(a: u32, b: u32) -> u32 {
    if b == 0 { a } else { divisor(b, a % b) }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_round_visits_every_place_once() {
        for places in (1..=60).chain([1000, 4096]) {
            let mut walk = Walk::new(places, &mut Sequence::new(u64::from(places)));
            let first: Vec<u32> = (0..places).map(|_| walk.next()).collect();
            let second: Vec<u32> = (0..places).map(|_| walk.next()).collect();
            assert_eq!(first.iter().copied().collect::<BTreeSet<_>>(), (0..places).collect());
            assert_eq!(first, second, "{places} nodes");
        }
    }

    #[test]
    fn every_place_is_as_often_among_the_first_few() {
        let mut seen = [0u32; 50];
        for seed in 0..20_000 {
            let mut walk = Walk::new(50, &mut Sequence::new(seed));
            (0..6).for_each(|_| seen[walk.next() as usize] += 1);
        }
        // The expected count is 2,400.
        assert!(seen.iter().all(|count| (2_100..2_700).contains(count)), "{seen:?}");
    }
}

//! ◆ In which order nodes are looked at.

use crate::rng::Sequence;

/// Goes round all places of a list again and again, in an order that its seed decides and that costs nothing to keep:
/// from some place on in equal steps, whose length has no divisor in common with that of the list.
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
            // About six of ten lengths will do.
            while divisor(places, step) != 1 {
                step = 1 + seed.below(places - 1);
            }
        }
        Self { places, step, next: seed.below(places) }
    }

    /// How many places there are.
    pub(super) fn len(&self) -> u32 {
        self.places
    }

    /// The next place; 0 in an empty list.
    pub(super) fn next(&mut self) -> u32 {
        let place = self.next;
        // The sum is less than twice the length, which may not fit.
        let left = self.places - place;
        self.next = if self.step < left { place + self.step } else { self.step - left };
        place
    }
}

/// The greatest common divisor.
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
            assert_eq!(first, second, "{places} places");
        }
    }

    #[test]
    fn every_place_is_as_often_among_the_first_few() {
        let mut seen = [0u32; 50];
        for seed in 0..20_000 {
            let mut walk = Walk::new(50, &mut Sequence::new(seed));
            (0..6).for_each(|_| seen[walk.next() as usize] += 1);
        }
        // 2,400 on average.
        assert!(seen.iter().all(|count| (2_100..2_700).contains(count)), "{seen:?}");
    }
}

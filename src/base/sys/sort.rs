//! Sorting that compiles to little code.
//!
//! The standard sort is compiled again for each comparison, at about 7 kB a copy, and so is the one
//! inside `collect` for a `BTreeMap`. These methods share one sort of indexes. It allocates and
//! compares through a pointer, so a hot loop should use the standard methods.
//!
//! Internal: this module has no stable API.

use std::cmp::Ordering;
use std::collections::BTreeMap;

/// Stable sorts of a slice.
pub trait Order<T> {
    /// Sorts like [`slice::sort_by`].
    fn order_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Sorts like [`slice::sort_by_key`].
    fn order_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.order_by(|a, b| key(a).cmp(&key(b)));
    }

    /// Sorts like [`slice::sort_by_cached_key`].
    fn order_by_cached_key<K: Ord>(&mut self, key: impl FnMut(&T) -> K);
}

impl<T> Order<T> for [T] {
    fn order_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let sources = sorted_indexes(self.len(), &mut |a, b| compare(&self[a], &self[b]));
        permute(sources, &mut |a, b| self.swap(a, b));
    }

    fn order_by_cached_key<K: Ord>(&mut self, key: impl FnMut(&T) -> K) {
        let keys: Vec<K> = self.iter().map(key).collect();
        let sources = sorted_indexes(keys.len(), &mut |a, b| keys[a].cmp(&keys[b]));
        permute(sources, &mut |a, b| self.swap(a, b));
    }
}

fn sorted_indexes(len: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut indexes: Vec<usize> = (0..len).collect();
    indexes.sort_by(|a, b| compare(*a, *b));
    indexes
}

/// Moves the element at `sources[i]` to `i`, one cycle of the permutation at a time.
fn permute(mut sources: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..sources.len() {
        let mut at = start;
        loop {
            let source = std::mem::replace(&mut sources[at], at);
            if source == start {
                break;
            }
            swap(at, source);
            at = source;
        }
    }
}

/// Builds a map from an iterator of pairs.
pub trait CollectMap<K: Ord, V>: Iterator<Item = (K, V)> + Sized {
    /// Like `collect`, this keeps the last value of a repeated key.
    fn collect_map(self) -> BTreeMap<K, V> {
        let mut map = BTreeMap::new();
        map.extend(self);
        map
    }
}

impl<K: Ord, V, I: Iterator<Item = (K, V)>> CollectMap<K, V> for I {}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn results_equal_those_of_the_standard_library(
            pairs in prop::collection::vec((0..20_u8, any::<u16>()), 0..200),
        ) {
            let (mut expected, mut direct, mut cached) = (pairs.clone(), pairs.clone(), pairs.clone());
            expected.sort_by_key(|it| it.0);
            direct.order_by_key(|it| it.0);
            cached.order_by_cached_key(|it| it.0);
            prop_assert_eq!(&direct, &expected);
            prop_assert_eq!(&cached, &expected);
            let map = pairs.iter().copied().collect_map();
            prop_assert_eq!(map, BTreeMap::from_iter(pairs));
        }
    }
}

//! A secondary index with many values per key.
//!
//! It is one ordered set of pairs. A set per key would cost a whole tree node for every key with a
//! single value.

use std::hash::Hash;

use imbl::OrdSet;

/// A persistent multimap. Clones share structure.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct MultiIndex<K: Ord + Clone + Hash, V: Ord + Clone + Hash>(OrdSet<(K, V)>);

impl<K: Ord + Clone + Hash, V: Ord + Clone + Hash> Default for MultiIndex<K, V> {
    fn default() -> Self {
        Self(OrdSet::new())
    }
}

impl<K: Ord + Clone + Hash, V: Ord + Clone + Hash + Default> MultiIndex<K, V> {
    pub(crate) fn insert(&mut self, key: K, value: V) {
        self.0.insert((key, value));
    }

    pub(crate) fn remove(&mut self, key: K, value: V) {
        self.0.remove(&(key, value));
    }

    /// Returns the values of `key` in order. `V::default()` must be the smallest value.
    pub(crate) fn get<'a>(&'a self, key: &K) -> impl Iterator<Item = &'a V> + use<'a, K, V> {
        let key = key.clone();
        let from = (key.clone(), V::default());
        self.0.range(from..).take_while(move |(other, _)| *other == key).map(|(_, value)| value)
    }

    /// Returns all key-value pairs in order.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = &(K, V)> {
        self.0.iter()
    }
}

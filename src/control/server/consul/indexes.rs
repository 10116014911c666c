//! Indexes of blocking queries that change only when the result does.
//!
//! The state has one index per table, and no record of deletions. The index of the queried tables
//! (the table index) therefore never misses a change, but also moves with unrelated ones. This
//! cache remembers a digest of each query's result, and keeps returning the table index at which it
//! first saw that result. Losing an entry costs one needless wake-up.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, Hash, RandomState};
use std::sync::{Mutex, PoisonError};

use stead_model::Index;

const MAX_ENTRIES: usize = 4096;

#[derive(Debug, Default)]
pub(crate) struct ResultIndexes {
    hasher: RandomState,
    /// Never held across an await.
    entries: Mutex<HashMap<u64, Entry>>,
}

#[derive(Debug, Clone, Copy)]
struct Entry {
    digest: u64,
    index: Index,
    /// Table index of the newest snapshot that was evaluated.
    table_index: Index,
}

impl ResultIndexes {
    /// Hashes a query or a result with a key that callers cannot know.
    pub(super) fn hash(&self, value: &impl Hash) -> u64 {
        self.hasher.hash_one(value)
    }

    /// Returns the index of a result, for a caller that has the result with the index `after`.
    pub(super) fn assign(
        &self,
        query: u64,
        digest: u64,
        table_index: Index,
        after: Index,
    ) -> Index {
        let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        let index = match entries.get(&query) {
            // A concurrent query has seen a newer snapshot.
            Some(known) if known.table_index > table_index => {
                return if known.digest == digest {
                    known.index.max(after.min(table_index))
                } else {
                    table_index
                };
            }
            // An expired TTL or a new server changes the result, but no table.
            Some(known) if known.digest != digest => table_index.max(known.index + 1),
            // Another server issued `after`, for a result that may have come and gone.
            Some(known) if known.index < after && after <= table_index => table_index,
            Some(known) => known.index,
            None => table_index,
        };
        if entries.len() >= MAX_ENTRIES && !entries.contains_key(&query) {
            entries.clear();
        }
        entries.insert(query, Entry { digest, index, table_index });
        index
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn index_moves_only_with_the_result() {
        let indexes = ResultIndexes::default();
        assert_eq!(indexes.assign(1, 100, 5, 0), 5);
        assert_eq!(indexes.assign(1, 100, 9, 5), 5);
        assert_eq!(indexes.assign(1, 100, 9, 0), 5);
        assert_eq!(indexes.assign(1, 200, 12, 5), 12);
        assert_eq!(indexes.assign(1, 300, 12, 12), 13);
    }

    proptest! {
        /// A client polls any of three servers while the result changes, or only its table does.
        #[test]
        fn no_change_is_missed(steps in prop::collection::vec((0_u64..3, 0_usize..6), 1..60)) {
            let servers: [ResultIndexes; 3] = Default::default();
            let (mut after, mut seen) = (0, None);
            for (table_index, (digest, server)) in (1..).zip(steps) {
                let Some(server) = servers.get(server) else { continue };
                let index = server.assign(1, digest, table_index, after);
                if index > after {
                    (after, seen) = (index, Some(digest));
                }
                prop_assert_eq!(seen, Some(digest));
            }
        }
    }
}

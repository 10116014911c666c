//! Maps and sets with a fast hash, for hot lookups by ID or list index.
//!
//! The hash costs a few nanoseconds where `SipHash` costs tens. It is seeded per process but does
//! not resist deliberate collisions, so use the `std` collections for untrusted keys. Iterate only
//! where the order does not matter.
//!
//! Pure: no I/O, clock or randomness.

use foldhash::fast::RandomState;

/// [`std::collections::HashMap`] with a fast hash.
pub type HashMap<K, V> = std::collections::HashMap<K, V, RandomState>;

/// [`std::collections::HashSet`] with a fast hash.
pub type HashSet<K> = std::collections::HashSet<K, RandomState>;

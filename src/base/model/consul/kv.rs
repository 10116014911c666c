//! Entries of the key-value store. Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

use crate::Index;

/// A key of the built-in store is the variable at this prefix plus the key, in the namespace
/// `default`. Version 0.1.0 rejected these paths, so no older variable becomes a key.
pub const KV_PREFIX: &str = "nomad/consul/";
/// Maximum size of a value.
pub const MAX_VALUE_BYTES: usize = 512 * 1024;

/// A key with its value. The `Debug` output hides the value.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct KvPair {
    /// Number of times that a session has locked the key.
    pub lock_index: u64,
    /// The key, without a leading slash.
    pub key: String,
    /// A number that only clients interpret.
    pub flags: u64,
    /// Arbitrary bytes. Serialized as base64, or as `null` if empty.
    #[serde(with = "base64_or_null")]
    pub value: Vec<u8>,
    /// The session that holds the key's lock, or empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub session: String,
    /// Raft index at creation.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
}

stead_sys::redacted_debug!(KvPair, key);

mod base64_or_null {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use serde::{Deserialize as _, Deserializer, Serialize as _, Serializer, de};

    pub(super) fn serialize<S: Serializer>(bytes: &[u8], to: S) -> Result<S::Ok, S::Error> {
        (!bytes.is_empty()).then(|| STANDARD.encode(bytes)).serialize(to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u8>, D::Error> {
        let text = Option::<String>::deserialize(from)?.unwrap_or_default();
        STANDARD.decode(text).map_err(de::Error::custom)
    }
}

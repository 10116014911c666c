//! Variables: small secrets for tasks. Only the path, timestamps and lock are stored in plaintext.
//! The items are always stored [`Sealed`], and the `Debug` output of [`Items`] hides their content.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Index, KeyId, Nanos, Timestamp, VariableKey};

/// Removes the slashes around a path that a user gave. A Consul key keeps its trailing ones, which
/// are part of its name.
pub fn trim_path(path: &str) -> &str {
    let path = path.trim_start_matches('/');
    if path.starts_with(crate::consul::KV_PREFIX) { path } else { path.trim_end_matches('/') }
}

/// The key-value pairs of a variable.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Items(pub BTreeMap<String, String>);

impl fmt::Debug for Items {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Items({})", self.0.len())
    }
}

/// Ciphertext, with the ID of the key that encrypted it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Sealed {
    /// ID of the encryption key.
    #[serde(rename = "KeyID")]
    pub key_id: KeyId,
    /// Base64-encoded ciphertext.
    pub data: Arc<str>,
}

/// The unencrypted part of a variable.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VariableMetadata {
    /// Namespace and path.
    #[serde(flatten)]
    pub key: VariableKey,
    /// Raft index at creation.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
    /// Creation time.
    pub create_time: Timestamp,
    /// Time of the last change to the items.
    pub modify_time: Timestamp,
    /// The write lock, which may have expired. See [`VariableMetadata::lock_at`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lock: Option<VariableLock>,
}

impl VariableMetadata {
    /// Returns the lock if it is held at `now`.
    pub fn lock_at(&self, now: Timestamp) -> Option<&VariableLock> {
        self.lock.as_ref().filter(|lock| now < lock.until)
    }
}

/// An exclusive write lock on a variable.
///
/// ```text
/// acquire ──▶ held ──renew──▶ held ──until──▶ expired ──lock_delay──▶ free
///              └──────────release────────────────────────────────────▶ free
/// ```
///
/// The state is derived from the current time, so expiry needs no timer. During the lock delay any
/// caller can write the variable but none can acquire the lock, because the previous holder may not
/// have noticed the expiry yet.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VariableLock {
    /// Lock ID, which the holder presents.
    #[serde(rename = "ID")]
    pub id: String,
    /// Time for which the lock is held without renewal.
    #[serde(rename = "TTL")]
    pub ttl: Nanos,
    /// Time after expiry during which the lock cannot be acquired.
    pub lock_delay: Nanos,
    /// Expiry time.
    pub until: Timestamp,
}

impl VariableLock {
    /// Whether the lock can be acquired at `now`.
    pub fn is_free_at(&self, now: Timestamp) -> bool {
        now >= self.until.plus(self.lock_delay)
    }
}

/// A variable as it is stored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SealedVariable {
    /// Unencrypted metadata.
    #[serde(flatten)]
    pub metadata: VariableMetadata,
    /// Encrypted items.
    #[serde(flatten)]
    pub sealed: Sealed,
}

/// A decrypted variable. Sent in this form only to the node of a task that reads it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Variable {
    /// Path, timestamps and lock.
    pub metadata: VariableMetadata,
    /// Decrypted items.
    pub items: Items,
}

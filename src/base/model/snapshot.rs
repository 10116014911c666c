//! Snapshot file format, for restoring the state on this or another server.
//!
//! A snapshot is a manifest followed by every row. It never contains the key-encryption key in
//! plaintext (see [`SealedKeyring`]).
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::{Index, KeyId, Timestamp};

/// A serialized row, written as the array `[table, key, JSON]`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct StoredRow(pub String, pub String, pub Box<RawValue>);

impl PartialEq for StoredRow {
    fn eq(&self, other: &Self) -> bool {
        (&self.0, &self.1, self.2.get()) == (&other.0, &other.1, other.2.get())
    }
}

/// Metadata at the start of a snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Manifest {
    /// Format version. 0 means that the file is not a stead snapshot.
    pub format: u32,
    /// Version of the binary that wrote the snapshot.
    pub version: String,
    /// Creation time.
    pub created: Timestamp,
    /// ID of the source cluster, or empty if it had none yet.
    #[serde(rename = "ClusterID")]
    pub cluster_id: String,
    /// Raft index of the state.
    pub index: Index,
    /// Raft term at that index.
    pub term: u64,
    /// Sizes by table name.
    pub tables: BTreeMap<String, TableSize>,
    /// The SHA-256 of all rows, in hex.
    pub checksum: String,
    /// The key that decrypts the snapshot's root keys.
    pub keyring: SealedKeyring,
}

/// Size of one table in a snapshot.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TableSize {
    /// Number of rows.
    pub rows: u64,
    /// Total size in bytes.
    pub bytes: u64,
}

/// The key-encryption key of the server that wrote a snapshot. Holds only its ID unless a
/// passphrase was supplied.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SealedKeyring {
    /// Fingerprint of the key.
    #[serde(rename = "KeyID")]
    pub key_id: KeyId,
    /// The key, encrypted with the passphrase.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub under_passphrase: Option<PassphraseWrappedKey>,
}

/// A key encrypted with AES-256-GCM under a key derived from a passphrase by PBKDF2-HMAC-SHA256.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PassphraseWrappedKey {
    /// Base64-encoded salt.
    pub salt: String,
    /// PBKDF2 iteration count.
    pub iterations: u32,
    /// Base64-encoded ciphertext.
    pub data: String,
}

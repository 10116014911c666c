//! Root keys, which encrypt variables. They are replicated through Raft and stored encrypted.
//!
//! ```text
//! prepublished ──publish time──▶ active ──rotation──▶ inactive ──remove──▶ deleted
//!                                  │                    │  ▲
//!                                  └───full rotation────┤  │ all its variables re-encrypted
//!                                                       ▼  │
//!                                                     rekeying
//! ```
//!
//! Once the first key exists, exactly one key is active. Variables encrypted with a rekeying key
//! are re-encrypted with the active key.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

use super::variable::Sealed;
use super::{Index, KeyId, Timestamp};

/// Lifecycle state of a root key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RootKeyState {
    /// Encrypts new data.
    Active,
    /// Only decrypts.
    #[default]
    Inactive,
    /// Only decrypts, while its variables are being re-encrypted.
    Rekeying,
    /// Becomes active at its publish time.
    Prepublished,
}

impl RootKeyState {
    /// Returns the state after another key becomes active.
    #[must_use]
    pub fn after_rotation(self) -> Self {
        match self {
            Self::Active | Self::Inactive => Self::Inactive,
            Self::Rekeying => Self::Rekeying,
            Self::Prepublished => Self::Prepublished,
        }
    }

    /// Returns the state after a full rotation, which re-encrypts all variables.
    #[must_use]
    pub fn after_full_rotation(self) -> Self {
        match self {
            Self::Active | Self::Inactive | Self::Rekeying => Self::Rekeying,
            Self::Prepublished => Self::Prepublished,
        }
    }
}

/// Activation mode of a new root key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rotation {
    /// Activate if there is no active key yet, otherwise discard the key.
    First,
    /// Activate now. Existing variables keep their keys.
    Now,
    /// Activate now and re-encrypt existing variables.
    Full,
    /// Activate at this time.
    Prepublish(Timestamp),
}

/// A root key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RootKey {
    /// UUID.
    #[serde(rename = "KeyID")]
    pub id: KeyId,
    /// Lifecycle state.
    pub state: RootKeyState,
    /// Creation time.
    pub create_time: Timestamp,
    /// Activation time of a prepublished key.
    pub publish_time: Timestamp,
    /// Raft index at creation.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
    /// The key material, encrypted with the key-encryption key.
    pub sealed: Sealed,
}

//! Encryption of variables and signing of workload identities.
//!
//! ```text
//! key-encryption key ──encrypts──▶ root keys ──encrypt──▶ variable items
//! (file on the server)             (state rows)           (state rows)
//!                                      ├──encrypt──▶ RSA keys ─────┬─sign──▶ workload identity tokens
//!                                      │             (state rows)  │
//!                                      └──derive───▶ Ed25519 keys ─┘
//! ```
//!
//! - [`KeyEncryptionKey`] is generated once and stored in a file that only its owner can read. It
//!   never enters the state, so a copy of the state, the log or a snapshot reveals no variables.
//!   All servers of a cluster share it, and the management token is derived from it.
//! - [`Keyring`] generates root keys, encrypts and decrypts items, and signs tokens.
//! - [`NodeKey`] encrypts the secrets that a node stores.
//! - `legacy_rsa.rs` derives the RSA keys of root keys in the format of stead 0.1.0.
//! - `passphrase.rs` wraps the key-encryption key for snapshots.
//! - `validate.rs` checks variable paths and sizes, and `implicit_acl.rs` lists the paths that a
//!   task may read without a policy.
//!
//! The state tracks which root keys exist and which is active (see `model::root_key`). This module
//! stores no root key and logs nothing. The server calls it, and the agent opens the key file.

mod cipher;
pub mod implicit_acl;
mod kek;
mod keyring;
mod legacy_rsa;
mod node_key;
mod passphrase;
mod signing;
pub mod validate;

pub use kek::{FileError, KeyEncryptionKey};
pub(crate) use keyring::has_generated_rsa_key;
pub use keyring::{Keyring, KeyringError};
pub use node_key::NodeKey;
pub use passphrase::{Credential, reveal};

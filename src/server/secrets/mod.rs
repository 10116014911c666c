//! ◇ What the servers know and nobody else may read.
//!
//! ```text
//! key-encryption key ──seals──▶ root keys ──seal──▶ items of variables
//! (a file of the server)       (rows of the state)  (rows of the state)
//!                                  └──give──▶ signing keys ──sign──▶ tokens that say who a task is
//! ```
//!
//! - [`KeyEncryptionKey`] (◇): made once, in a file that only its owner can read. It never enters the state, so a copy of
//!   the state, of the log or of a snapshot tells nothing. Servers that found a cluster share one.
//!   The management token follows from it.
//! - [`Keyring`] (◇): makes root keys, seals and opens items with them. `cipher.rs` (◆) is how.
//! - `passphrase.rs` (◇): the key-encryption key, as it may stand in a snapshot.
//! - `signing.rs` (◇): the keyring signs tokens and tells the public keys. [`token`] (◆) is what they say and how they are
//!   written, `rsa.rs` (◆) a key that follows from a secret.
//! - [`rules`] (◆): which paths and sizes a variable may have. [`access`] (◆): what a task may read without any policy.
//!
//! Which keys there are, and which of them is active, is the state's: see `model::root_key`. The room seals and opens
//! what it is given; it keeps no root key and logs nothing. `server` calls it, and so does the agent for the file.

mod cipher;
pub mod implicit_acl;
mod kek;
mod keyring;
mod passphrase;
mod rsa;
mod signing;
pub mod validate;

pub use kek::{FileError, KeyEncryptionKey};
pub use keyring::{Keyring, KeyringError};
pub use passphrase::{Credential, reveal};

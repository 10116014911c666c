//! Short names for jobs whose ID does not fit into a URL. Version 0.1.0 accepted such IDs.
//! Pure: no I/O, clock or randomness.

use sha2::{Digest as _, Sha256};

/// Start of every alias.
pub const PREFIX: &str = "sha256:";

/// Length above which an ID has an alias, in bytes. New jobs have shorter IDs.
pub const MAX_PLAIN_ID_BYTES: usize = 2_048;

/// Returns the alias of an overlong job ID: [`PREFIX`] and the ID's SHA-256 in hexadecimal.
pub fn alias(id: &[u8]) -> Option<String> {
    (id.len() > MAX_PLAIN_ID_BYTES).then(|| format!("{PREFIX}{:x}", Sha256::digest(id)))
}

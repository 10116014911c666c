//! Vault's secrets, as templates and `secret` blocks read them.
//!
//! A [`Query`] is answered from encrypted variables, or by a real Vault server if the agent is
//! configured with one.
//!
//! Pure: no I/O, clock or randomness.

mod query;

pub use query::{Query, Response, Secret, SecretAuth};

/// A secret of the built-in store is a variable below this prefix, in the namespace `default`.
/// Version 0.1.0 rejected these paths, so no older variable becomes a secret.
pub const SECRET_PREFIX: &str = "nomad/vault/";

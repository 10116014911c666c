//! Vault's secrets: from the built-in store, and from a real Vault server.

mod builtin;
mod engines;
mod external;
mod jobs;
pub(crate) mod server;

//! Vault's secrets, as templates and `secret` blocks read them.
//!
//! A [`Query`] is answered from encrypted variables, or by a real Vault server if the agent is
//! configured with one.
//!
//! Pure: no I/O, clock or randomness.

mod block;
mod call;
mod grant;
mod mount;
mod paths;
mod query;
mod stored;

pub use block::{
    BACKEND_ATTRIBUTE, Block, DEFAULT_ROLE, IDENTITY, ServerSettings, implicit_identity,
    is_external,
};
pub use call::{StoreReply, StoreRequest};
pub use grant::{Grant, StoreConfig, acl_name, job_acl_name, read_policy, shell_word};
pub use mount::{Location, Mount, View, clean_path};
pub use paths::{PATHS_ATTRIBUTE, ServerPaths};
pub use query::{Query, Response, Secret, SecretAuth};
pub use stored::{KvSecret, text_items};

/// A secret of the built-in store is a variable below this prefix, in the namespace `default`.
/// Version 0.1.0 rejected these paths, so no older variable becomes a secret.
pub const SECRET_PREFIX: &str = "nomad/vault/";

//! The `vault` block of a task, and the servers' defaults for it.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::task::WorkloadIdentity;
use crate::{Nanos, Node, Task, go_json};

/// Name of the workload identity with which a task logs in to Vault.
pub const IDENTITY: &str = "vault_default";
/// Role of a block that names none, as `nomad setup vault` creates it.
pub const DEFAULT_ROLE: &str = "nomad-workloads";
/// Node attribute that is `external` with a Vault server, and otherwise `builtin`.
pub const BACKEND_ATTRIBUTE: &str = "stead.vault.backend";

/// Returns whether the node's tasks read from a Vault server.
pub fn is_external(node: &Node) -> bool {
    node.attributes.get(BACKEND_ATTRIBUTE).is_some_and(|backend| backend == "external")
}

/// A task's `vault` block. The parser copies the block of a job or group to its tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[expect(clippy::struct_excessive_bools, reason = "mirrors Nomad's fields")]
pub struct Block {
    /// Role to log in with, or empty for the default.
    pub role: String,
    /// Policies of a job that was written for Nomad 1.9 or older.
    #[serde(with = "go_json")]
    pub policies: Vec<String>,
    /// Vault namespace, or empty for the agent's.
    pub namespace: String,
    /// Whether the token is exposed as `VAULT_TOKEN`.
    pub env: bool,
    /// Whether `secrets/vault_token` is left out.
    pub disable_file: bool,
    /// Action on a new token: `noop`, `restart` or `signal`.
    pub change_mode: String,
    /// Signal for change mode `signal`.
    pub change_signal: String,
    /// Whether the token is neither renewed nor replaced while the task runs.
    pub allow_token_expiration: bool,
}

impl Block {
    /// Returns the task's block, if it has one.
    pub fn of(task: &Task) -> Option<Self> {
        stead_sys::json::from_ref(task.vault.as_ref()?).ok()
    }
}

/// The part of the agent's `vault` block that applies to a server.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServerSettings {
    /// Whether the agent is configured with a Vault server.
    pub is_external: bool,
    /// Role of a block that names none. Empty if unset.
    pub default_role: String,
    /// Identity of the tasks that do not declare [`IDENTITY`].
    pub default_identity: Option<WorkloadIdentity>,
    /// Claims added to that identity. The values are interpolated.
    pub extra_claims: BTreeMap<String, String>,
}

/// Returns the identity that applies without a `default_identity`. It matches the roles that
/// `nomad setup vault` creates.
pub fn implicit_identity() -> WorkloadIdentity {
    WorkloadIdentity {
        name: IDENTITY.to_owned(),
        audience: vec!["vault.io".to_owned()],
        ttl: Nanos::from_secs(3600),
        ..WorkloadIdentity::default()
    }
}

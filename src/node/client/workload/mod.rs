//! Per-task credentials: workload identity tokens, secret values and the Task API socket.
//!
//! ```text
//!  task runner ──ready──▶ runner ──query──▶ servers
//!       ▲                   ├── identity   token locations and renewal times
//!       │                   ├── secret     values of `${secret.…}`
//!       │                   ├── vault      the Vault token and its `change_mode`
//!       └─restart, signal───┴── socket     `api.sock`
//! ```
//!
//! Nothing here is journaled. Tokens are stored on an agent-only tmpfs that survives agent
//! restarts, so a restarted or recovered task keeps its tokens until they are due for renewal.
//! Secret values are read at every task start.

mod consul;
pub(crate) mod dry_run;
pub mod identity;
pub(crate) mod runner;
pub mod secret;
pub mod socket;
mod vault;

use std::collections::BTreeMap;
use std::fmt;

use stead_sys::sort::CollectMap as _;

/// Tokens and secrets of a task. `Debug` prints only their number.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct TaskCredentials {
    /// Tokens, by environment variable name.
    pub tokens: BTreeMap<String, String>,
    /// Secret values, by the name inside `${…}`.
    pub secrets: BTreeMap<String, String>,
}

impl TaskCredentials {
    /// Returns each token and secret with the name of its variable or item.
    pub(crate) fn items(&self) -> impl Iterator<Item = (&str, &str)> {
        let all = self.tokens.iter().chain(&self.secrets);
        all.map(|(name, value)| (name.splitn(3, '.').last().unwrap_or(name), value.as_str()))
    }

    /// Returns `environment` with the secret values added, for interpolation.
    pub fn among(&self, environment: &BTreeMap<String, String>) -> BTreeMap<String, String> {
        let both = environment.iter().chain(&self.secrets);
        both.map(|(name, value)| (name.clone(), value.clone())).collect_map()
    }
}

impl fmt::Debug for TaskCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TaskCredentials({} tokens, {} secrets)", self.tokens.len(), self.secrets.len())
    }
}

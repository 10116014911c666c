//! ◇ What the cluster gives to one task alone: tokens that say who it is, the values of its secrets, and the API on a socket.
//!
//! ```text
//!  task runner ──ready──▶ runner ◇ ──learn──▶ servers
//!       ▲                   ├── identity ◆   where tokens are shown, and when a new one is due
//!       │                   ├── secret ◆     what `${secret.…}` stands for
//!       └─restart, signal───┴── socket ◇     `api.sock`
//! ```
//!
//! None of it is journaled. Tokens are kept in memory that only the agent reaches and that outlives it: a task that starts again, or is found again, has the ones it had, and a new one only when that is due. Values of secrets are read
//! each time the task starts.

pub mod identity;
pub(crate) mod runner;
pub mod secret;
pub mod socket;

use std::collections::BTreeMap;
use std::fmt;

/// What a task was given. It does not show itself.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Given {
    /// Tokens, by the variable of the environment that shows them.
    pub tokens: BTreeMap<String, String>,
    /// What `${secret.…}` stands for, by what is between the braces.
    pub secrets: BTreeMap<String, String>,
}

impl Given {
    /// An environment in which `${secret.…}` stands for something too.
    pub fn among(&self, environment: &BTreeMap<String, String>) -> BTreeMap<String, String> {
        let both = environment.iter().chain(&self.secrets);
        both.map(|(name, value)| (name.clone(), value.clone())).collect()
    }
}

impl fmt::Debug for Given {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Given({} tokens, {} secrets)", self.tokens.len(), self.secrets.len())
    }
}

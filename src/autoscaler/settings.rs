//! The `autoscaler` block of the agent's configuration. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use stead_model::Nanos;

/// The settings of one server. Those of the leader apply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    pub enabled: bool,
    /// Directory of policy files.
    pub policy_dir: Option<PathBuf>,
    pub default_cooldown: Nanos,
    pub default_evaluation_interval: Nanos,
    /// The `apm` blocks, by the name that a check gives as its `source`.
    pub sources: BTreeMap<String, Plugin>,
    /// The `target` blocks, by the label of a policy's `target` block.
    pub targets: BTreeMap<String, Plugin>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            enabled: false,
            policy_dir: None,
            default_cooldown: Nanos::from_secs(300),
            default_evaluation_interval: Nanos::from_secs(10),
            sources: BTreeMap::new(),
            targets: BTreeMap::new(),
        }
    }
}

/// An `apm` or `target` block, as in nomad-autoscaler's configuration.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Plugin {
    /// Defaults to the block's label.
    pub driver: String,
    /// May contain credentials, so `Debug` prints only the keys.
    pub config: BTreeMap<String, String>,
}

impl fmt::Debug for Plugin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keys = self.config.keys();
        f.debug_struct("Plugin").field("driver", &self.driver).field("config", &keys).finish()
    }
}

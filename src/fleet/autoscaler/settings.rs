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

impl Settings {
    /// Returns the kind of the source that a check names, if it exists.
    pub fn source(&self, name: &str) -> Option<SourceKind> {
        match self.sources.get(name) {
            Some(plugin) => SourceKind::of(&plugin.driver),
            None => SourceKind::of(name).filter(|kind| *kind == SourceKind::Cluster),
        }
    }
}

/// The implemented drivers of `apm` blocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SourceKind {
    /// The cluster's own metrics.
    Cluster,
    Prometheus,
}

impl SourceKind {
    pub fn of(driver: &str) -> Option<Self> {
        match driver {
            "nomad-apm" | "nomad_apm" | "nomad" | "stead" => Some(Self::Cluster),
            "prometheus" => Some(Self::Prometheus),
            _ => None,
        }
    }
}

/// The implemented drivers of `target` blocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TargetKind {
    Group,
    Hetzner,
}

impl TargetKind {
    /// The plugins for Hetzner Cloud have several names, such as `hcloud-server` and
    /// `nomad-hcloud-autoscaler`.
    pub fn of(driver: &str) -> Option<Self> {
        match driver {
            "nomad-target" | "nomad" => Some(Self::Group),
            _ if driver.contains("hcloud") || driver.contains("hetzner") => Some(Self::Hetzner),
            _ => None,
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

//! Settings of the `java`, `qemu` and `containerd-driver` plugins, which [`Settings`] has no fields
//! for. Pure: no I/O, clock or randomness.
//!
//! [`Settings`]: crate::Settings

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// Node attribute with the settings as JSON. It is absent for the defaults.
const ATTRIBUTE: &str = "stead.driver.plugins";

/// The settings of the three plugins. The defaults allow nothing beyond `exec` and `docker`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct PluginSettings {
    /// `plugin "java"`.
    pub java: JavaSettings,
    /// `plugin "qemu"`.
    pub qemu: QemuSettings,
    /// `plugin "containerd-driver"` has `allow_privileged = false`.
    pub containerd_denies_privileged: bool,
    /// `plugin "docker"` has `allow_privileged = false`, which also limits grants.
    #[doc(hidden)]
    pub docker_denies_privileged: bool,
}

/// Settings of the `java` driver.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct JavaSettings {
    /// The block has `enabled = true`. Earlier releases ignored the block, so it can otherwise only
    /// restrict what `exec` tasks may do.
    pub is_explicit: bool,
    /// Replaces the capabilities that `exec` tasks can add.
    pub allow_caps: Option<Vec<String>>,
    /// The keys, of `pid_mode` and `ipc_mode`, that default to `host`.
    pub host_modes: Vec<String>,
}

/// Settings of the `qemu` driver.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct QemuSettings {
    /// Off by default, because QEMU runs on the host like a `raw_exec` task.
    pub enabled: bool,
    /// Directories outside the allocation that `image_path` can be in.
    pub image_paths: Vec<PathBuf>,
    /// Options that `args` can have. Empty allows all.
    pub args_allowlist: Vec<String>,
    /// Values of `emulator`. Empty allows all.
    pub emulators_allowlist: Vec<String>,
}

impl PluginSettings {
    pub(crate) fn attribute(&self) -> Option<(String, String)> {
        let json = (*self != Self::default()).then(|| serde_json::to_string(self))?;
        Some((ATTRIBUTE.to_owned(), json.ok()?))
    }

    /// Reads the settings from a node's attributes.
    pub fn from_attributes(attributes: &BTreeMap<String, String>) -> Self {
        attributes
            .get(ATTRIBUTE)
            .and_then(|it| stead_sys::json::from_str(it).ok())
            .unwrap_or_default()
    }
}

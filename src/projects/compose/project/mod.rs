//! A Compose project after interpolation, merging and expansion of the short forms.
//!
//! The conversion must convert or report every field, and reads the other supported keys through
//! [`Key`]. Fields are named after their keys, paths on the host are absolute, and sizes are in
//! bytes.

pub(crate) mod compat;
mod mounts;
mod runtime;
mod service;
mod text;

use std::collections::BTreeMap;
use std::path::PathBuf;

pub use compat::Key;
pub use mounts::{FileContent, FileObject, FileReference, Mount, MountKind, Volume};
pub use runtime::{
    Deploy, Device, DeviceRequest, HealthTest, Healthcheck, Logging, Resources, Restart,
    RestartCondition, Ulimit, UpdateConfig,
};
pub use service::{
    Condition, Dependency, Link, Port, PortRange, Protocol, Service, ServiceNetwork,
};
pub use text::{Part, Source, Text, Variable};

use crate::Location;

/// Labels, options or environment variables, by name.
pub type TextMap = BTreeMap<String, Text>;

/// The enabled services, and the resources that they use.
#[derive(Debug, Clone, Default)]
pub struct Project {
    /// Matches `[a-z0-9][a-z0-9_-]*`.
    pub name: String,
    /// The base of relative paths.
    pub directory: PathBuf,
    /// Names of the Compose files, in merge order.
    pub files: Vec<String>,
    /// The enabled services, in the order of the files.
    pub services: Vec<Service>,
    /// Names of the services whose profiles are not enabled.
    pub disabled_services: Vec<String>,
    /// Named volumes, by key.
    pub volumes: BTreeMap<String, Volume>,
    /// Networks, by key. Includes `default` if a service uses it.
    pub networks: BTreeMap<String, Network>,
    /// Secrets, by key.
    pub secrets: BTreeMap<String, FileObject>,
    /// Configs, by key.
    pub configs: BTreeMap<String, FileObject>,
    /// The top-level `x-` keys, and the data of [`Self::network_key`].
    pub extensions: BTreeMap<String, Extension>,
}

impl Project {
    /// Returns the enabled service with this name.
    pub fn service(&self, name: &str) -> Option<&Service> {
        self.services.iter().find(|service| service.name == name)
    }
}

/// The value of an `x-` key.
#[derive(Clone, Default)]
pub struct Extension {
    /// Position of the key.
    pub location: Location,
    /// The value after interpolation.
    pub value: serde_json::Value,
}

// Leaves out the value, which may contain secrets.
stead_sys::redacted_debug!(Extension, location);

/// A top-level network. The loader reports its driver, options and address ranges.
#[derive(Debug, Clone, Default)]
pub struct Network {
    /// Position of the key.
    pub location: Location,
    /// Docker's name for it: `name`, the key if it is external, or `<project>_<key>`.
    pub name: String,
    /// Whether it is shared with other projects.
    pub external: bool,
    /// Whether it has no route to the outside.
    pub internal: bool,
}

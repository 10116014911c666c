//! The drivers by name, and the properties in which they differ.

use serde_json::{Map, Value};
use stead_model::task::CONTAINERD;

use super::container::{self, java};
use super::plugins::PluginSettings;
use super::{Driver, DriverError, Fingerprint, Isolation, Plan, Settings, mock, qemu, raw_exec};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Holds the driver name: `container`, or that of a Nomad driver whose options it takes.
    Container(&'static str),
    Exec,
    Java,
    RawExec,
    Qemu,
    Mock,
}

impl Kind {
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        Some(match name {
            "container" => Self::Container("container"),
            "docker" => Self::Container("docker"),
            "podman" => Self::Container("podman"),
            CONTAINERD => Self::Container(CONTAINERD),
            "java" => Self::Java,
            "qemu" => Self::Qemu,
            "exec" => Self::Exec,
            "raw_exec" => Self::RawExec,
            "mock_driver" => Self::Mock,
            _ => return None,
        })
    }

    pub(crate) fn plan(
        self,
        config: &Map<String, Value>,
        settings: &Settings,
        plugins: &PluginSettings,
    ) -> Result<Plan, DriverError> {
        match self {
            Self::Container(CONTAINERD) => container::containerd::plan(config, settings, plugins),
            Self::Container("podman") => container::podman::plan(config, settings),
            Self::Container(_) => container::config::plan(config, settings),
            Self::Exec => container::chroot::plan(config, settings),
            Self::RawExec => raw_exec::plan(config),
            Self::Java => java::plan(config, settings, &plugins.java),
            Self::Qemu => qemu::config::plan(config, &plugins.qemu),
            Self::Mock => mock::plan(config),
        }
    }
}

impl Driver {
    /// Returns the driver name used in node attributes and stored handles.
    pub fn name(&self) -> &'static str {
        match self.kind {
            Kind::Container(name) => name,
            Kind::Exec => "exec",
            Kind::RawExec => "raw_exec",
            Kind::Java => "java",
            Kind::Qemu => "qemu",
            Kind::Mock => "mock_driver",
        }
    }

    /// Returns the filesystem isolation of this driver's tasks.
    pub fn isolation(&self) -> Isolation {
        match self.kind {
            Kind::Container(_) => Isolation::Image,
            Kind::Exec | Kind::Java => Isolation::Chroot,
            Kind::RawExec | Kind::Qemu | Kind::Mock => Isolation::None,
        }
    }

    /// Returns the stop signal to use when neither the job nor the image sets one.
    pub fn stop_signal(&self) -> &'static str {
        match self.kind {
            Kind::Container(_) => "SIGTERM",
            // Nomad's exec drivers default to SIGINT.
            Kind::Exec | Kind::Java | Kind::RawExec | Kind::Qemu | Kind::Mock => "SIGINT",
        }
    }

    /// Returns the driver's attributes and health on this node.
    pub fn fingerprint(&self) -> Fingerprint {
        match self.kind {
            Kind::Container(_) | Kind::Exec => {
                let mut fingerprint = container::fingerprint(self.name());
                if fingerprint.detected && self.shared.settings.volumes && self.kind != Kind::Exec {
                    let attribute = stead_model::host_image::HOST_PATHS_ATTRIBUTE.to_owned();
                    fingerprint.attributes.insert(attribute, "true".to_owned());
                }
                fingerprint
            }
            Kind::RawExec => raw_exec::fingerprint(),
            Kind::Java => java::fingerprint(&self.shared.plugins.java),
            Kind::Qemu => qemu::fingerprint(&self.shared.plugins.qemu),
            Kind::Mock => mock::fingerprint(),
        }
    }
}

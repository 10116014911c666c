//! A service, with its ports, networks and dependencies.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use super::{
    Deploy, Device, DeviceRequest, Extension, FileReference, Healthcheck, Logging, Mount,
    Resources, Restart, Text, TextMap, Ulimit,
};
use crate::Location;

/// A service. Fields without a comment are the Compose keys of the same name.
#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "mirrors the Compose specification")]
pub struct Service {
    /// Matches `[a-zA-Z0-9._-]+`.
    pub name: String,
    /// Position of the name.
    pub location: Location,
    /// Positions of the keys that are set, by dotted path, such as `deploy.replicas`.
    pub keys: BTreeMap<String, Location>,
    /// Empty only if the loader reported an error.
    pub image: Text,
    pub platform: Option<Text>,
    /// `always`, `never`, `missing`, `if_not_present`, `build`, `daily`, `weekly` or `every_…`.
    pub pull_policy: Option<Text>,
    /// Split into words. `None` keeps the image's, and an empty list clears it.
    pub command: Option<Vec<Text>>,
    /// Like `command`. If set, the image's command is not used either.
    pub entrypoint: Option<Vec<Text>>,
    /// Includes `env_file`. Names without a value are left out.
    pub environment: TextMap,
    /// Includes `label_file`.
    pub labels: TextMap,
    pub container_name: Option<Text>,
    pub hostname: Option<Text>,
    pub domainname: Option<Text>,
    pub user: Option<Text>,
    pub group_add: Vec<Text>,
    pub working_dir: Option<Text>,
    /// One entry for each container port of a range.
    pub ports: Vec<Port>,
    pub expose: Vec<(PortRange, Protocol)>,
    /// `volumes` and `tmpfs`.
    pub volumes: Vec<Mount>,
    /// Services whose mounts are shared, each with whether they are read-only.
    pub volumes_from: Vec<(String, bool)>,
    pub secrets: Vec<FileReference>,
    pub configs: Vec<FileReference>,
    /// Enabled services only. Includes those implied by `links`, `volumes_from` and `service:…`.
    pub depends_on: Vec<Dependency>,
    pub links: Vec<Link>,
    pub healthcheck: Option<Healthcheck>,
    /// `deploy.restart_policy`, or else `restart`.
    pub restart: Option<Restart>,
    pub stop_signal: Option<Text>,
    pub stop_grace_period: Option<Duration>,
    pub deploy: Deploy,
    /// `deploy.resources` and the older keys, such as `mem_limit`.
    pub resources: Resources,
    pub devices: Vec<Device>,
    /// `gpus` and `deploy.resources.reservations.devices`.
    pub device_requests: Vec<DeviceRequest>,
    /// `host`, `none`, `bridge`, `service:NAME`, `container:NAME` or the name of a network.
    pub network_mode: Option<Text>,
    /// By key in [`super::Project::networks`]. Empty if `network_mode` is set.
    pub networks: BTreeMap<String, ServiceNetwork>,
    pub dns: Vec<Text>,
    pub dns_search: Vec<Text>,
    pub dns_opt: Vec<Text>,
    /// Host names with their addresses, without brackets. An address may be `host-gateway`.
    pub extra_hosts: Vec<(String, Text)>,
    pub cap_add: Vec<Text>,
    pub cap_drop: Vec<Text>,
    pub security_opt: Vec<Text>,
    pub sysctls: TextMap,
    pub ulimits: BTreeMap<String, Ulimit>,
    pub shm_size: Option<u64>,
    pub oom_score_adj: Option<i64>,
    pub privileged: bool,
    pub read_only: bool,
    pub init: bool,
    pub tty: bool,
    pub stdin_open: bool,
    pub pid: Option<Text>,
    pub ipc: Option<Text>,
    pub uts: Option<Text>,
    pub cgroup: Option<Text>,
    pub userns_mode: Option<Text>,
    pub runtime: Option<Text>,
    pub logging: Option<Logging>,
    /// The `x-` keys, and the data of [`Self::key`].
    pub extensions: BTreeMap<String, Extension>,
}

impl Service {
    /// Returns the age at which `pull_policy` pulls a stored image again, if it ever does.
    pub fn max_image_age(&self) -> Option<Duration> {
        match self.pull_policy.as_ref()?.as_str() {
            "always" => Some(Duration::ZERO),
            "daily" => Some(Duration::from_hours(24)),
            "weekly" => Some(Duration::from_hours(7 * 24)),
            other => crate::load::number::duration(other.strip_prefix("every_")?),
        }
    }

    /// Returns the position of a key such as `deploy.replicas`, or else that of the service.
    pub fn location_of(&self, key: &str) -> &Location {
        self.keys.get(key).unwrap_or(&self.location)
    }
}

/// A transport protocol.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protocol {
    #[default]
    Tcp,
    Udp,
    Sctp,
}

/// Port numbers from `first` to `last`, inclusive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PortRange {
    pub first: u16,
    pub last: u16,
}

/// A published port.
#[derive(Debug, Clone, Default)]
pub struct Port {
    pub location: Location,
    /// The port in the container.
    pub target: u16,
    /// The port on the host. `None` is any free port, and a range is any one port of it.
    pub published: Option<PortRange>,
    pub host_ip: Option<IpAddr>,
    pub protocol: Protocol,
    pub name: Option<String>,
    pub app_protocol: Option<String>,
    /// The `x-` keys of the long form.
    pub extensions: BTreeMap<String, Extension>,
}

/// The state that a dependency must reach.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Condition {
    #[default]
    Started,
    Healthy,
    CompletedSuccessfully,
}

/// An entry of `depends_on`.
#[derive(Debug, Clone, Default)]
pub struct Dependency {
    pub location: Location,
    pub service: String,
    pub condition: Condition,
    /// Whether an update of the dependency restarts the service.
    pub restart: bool,
    pub required: bool,
}

/// An entry of `links`.
#[derive(Debug, Clone, Default)]
pub struct Link {
    pub location: Location,
    pub service: String,
    /// Another name for the linked service.
    pub alias: Option<String>,
}

/// A service's membership of a network. The loader reports fixed addresses.
#[derive(Debug, Clone, Default)]
pub struct ServiceNetwork {
    pub location: Location,
    pub aliases: Vec<Text>,
}

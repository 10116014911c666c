//! The data that a backend provides. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::sync::Arc;

use stead_model::Timestamp;

/// Label of an exited container that the next request to its job starts again.
pub const SLEEPING_LABEL: &str = "stead.sleeping";

/// The node.
#[derive(Debug, Clone, Default)]
pub struct Host {
    pub id: String,
    pub name: String,
    pub operating_system: String,
    pub kernel_version: String,
    pub cores: u64,
    pub memory_bytes: u64,
    /// `1` or `2`.
    pub cgroup_version: String,
    /// IPv4 subnet of the bridge in CIDR notation. Empty if there is no bridge.
    pub subnet: String,
}

/// A task that has started at least once.
#[derive(Debug, Clone, Default)]
pub struct Container {
    pub spec: Arc<Spec>,
    pub state: State,
    /// `None` if the task has no checks or is not running.
    pub health: Option<Health>,
    pub started: Timestamp,
    /// Time of the last exit.
    pub finished: Timestamp,
    /// Code of the last exit, or 0 while it runs.
    pub exit_code: i64,
    pub is_oom_killed: bool,
    /// Host PID of the main process, or 0.
    pub pid: i32,
    pub restarts: u64,
    /// Its recent events, oldest first.
    pub events: Vec<Event>,
}

/// The configuration of a container. It must contain no secrets.
#[derive(Debug, Clone, Default)]
pub struct Spec {
    /// 64 hexadecimal digits.
    pub id: String,
    /// Without Docker's leading slash.
    pub name: String,
    pub alloc_id: String,
    pub task: String,
    pub created: Timestamp,
    /// Image reference as written in the job.
    pub image_name: String,
    /// `None` if the task has no image, or it is no longer known.
    pub image: Option<Image>,
    pub entrypoint: Vec<String>,
    pub command: Vec<String>,
    pub user: String,
    pub work_dir: String,
    pub hostname: String,
    pub labels: BTreeMap<String, String>,
    pub network: Network,
    pub ports: Vec<Port>,
    pub mounts: Vec<Mount>,
    pub is_privileged: bool,
    pub memory_limit_bytes: u64,
    pub cpu_shares: u64,
}

/// An image that a container uses.
#[derive(Debug, Clone, Default)]
pub struct Image {
    /// With the prefix `sha256:`.
    pub id: String,
    /// Names such as `nginx:1`.
    pub tags: Vec<String>,
    /// Names such as `nginx@sha256:…`. Empty for an image that was not pulled.
    pub digests: Vec<String>,
    /// Time at which the node stored it.
    pub stored: Timestamp,
    pub size_bytes: u64,
    pub architecture: String,
    pub labels: BTreeMap<String, String>,
}

/// The network of a container.
#[derive(Debug, Clone, Default)]
pub struct Network {
    /// `bridge`, `host`, `none`, or the name from the job.
    pub name: String,
    /// The container's addresses. Empty if it has none of its own.
    pub address: String,
    pub address_v6: String,
    pub gateway: String,
    pub prefix_len: u8,
}

/// An exposed port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Port {
    pub number: u16,
    /// `tcp` or `udp`.
    pub protocol: String,
    /// The host's address and port, if it is published.
    pub published: Option<(String, u16)>,
}

/// A mount of a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mount {
    /// `bind`, `volume` or `tmpfs`.
    pub kind: String,
    /// A path, or the name of a volume.
    pub source: String,
    pub target: String,
    pub read_only: bool,
}

stead_sys::text_enum! {
    /// State of a container.
    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
    pub enum State {
        #[default]
        Running = "running",
        /// It has exited and waits for its next start.
        Restarting = "restarting",
        Exited = "exited",
    }
    pub(crate) fn as_str;
}

stead_sys::text_enum! {
    /// Combined result of a container's checks.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
    pub enum Health {
        Healthy = "healthy",
        Starting = "starting",
        Unhealthy = "unhealthy",
    }
    pub(crate) fn as_str;
}

/// An event of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Event {
    pub time: Timestamp,
    pub action: Action,
}

/// Docker's container actions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Create,
    Start,
    Kill,
    Oom,
    /// With the exit code.
    Die(i64),
    Stop,
    Destroy,
    HealthStatus(Health),
}

/// Cumulative counters and current usage of a container.
#[derive(Debug, Clone, Default)]
pub struct Usage {
    pub time: Timestamp,
    pub cpu_nanos: u64,
    pub cpu_user_nanos: u64,
    pub cpu_system_nanos: u64,
    /// Time that has passed on all cores together. CPU percentages are relative to it.
    pub host_cpu_nanos: u64,
    pub cores: u64,
    pub throttled_periods: u64,
    pub throttled_nanos: u64,
    /// Includes the page cache.
    pub memory_bytes: u64,
    pub memory_peak_bytes: u64,
    pub memory_limit_bytes: u64,
    pub anonymous_bytes: u64,
    pub cache_bytes: u64,
    pub inactive_cache_bytes: u64,
    pub threads: u64,
    /// Bytes read and written.
    pub disk_bytes: Option<[u64; 2]>,
    /// Empty in the host's network.
    pub interfaces: Vec<Interface>,
}

/// Traffic of a network interface. Each array holds bytes, packets, errors and dropped packets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Interface {
    pub name: String,
    pub received: [u64; 4],
    pub sent: [u64; 4],
}

/// Selection of log lines.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "independent query parameters")]
pub struct LogQuery {
    pub stdout: bool,
    pub stderr: bool,
    /// Whether to wait for more output until the container exits.
    pub follow: bool,
    /// Number of existing lines, counted from the end.
    pub tail: Option<usize>,
    pub since: Option<Timestamp>,
    pub until: Option<Timestamp>,
}

/// A line of output, or a part of a long one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogLine {
    pub is_stderr: bool,
    pub time: Timestamp,
    /// Includes the line break.
    pub data: Vec<u8>,
}

/// A container with all its networks.
#[derive(Debug, Clone)]
pub(crate) struct Listed {
    pub container: Container,
    pub networks: Vec<Network>,
}

impl Listed {
    pub(crate) fn network(&self, name: &str) -> Option<&Network> {
        self.networks.iter().find(|network| network.name == name)
    }
}

impl std::ops::Deref for Listed {
    type Target = Container;

    fn deref(&self) -> &Container {
        &self.container
    }
}

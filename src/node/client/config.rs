//! Client configuration. The agent builds it from configuration files and flags.
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use stead_model::Nanos;
use stead_model::exposure::{DEFAULT_PUBLIC_PORTS, DefaultScope};
use stead_network::NetworkConfig;
use stead_sys::http_client::HttpClientConfig;

use crate::artifact;
use crate::discovery::dns::Domain;
use crate::volume::host::HostVolumeSettings;

/// Configuration of a client.
#[derive(Debug, Clone)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "independent switches, as in Nomad's client block"
)]
pub struct ClientConfig {
    /// Node name.
    pub name: String,
    /// Region of the node.
    pub region: String,
    /// Datacenter of the node.
    pub datacenter: String,
    /// Node class, an operator-defined label.
    pub node_class: String,
    /// Node pool.
    pub node_pool: String,
    /// Free-form metadata.
    pub meta: BTreeMap<String, String>,
    /// Directory for the client's own state.
    pub state_dir: PathBuf,
    /// Parent of the allocation directories.
    pub alloc_dir: PathBuf,
    /// Advertised address of this agent's HTTP API.
    pub http_addr: String,
    /// Interface whose addresses are advertised, or a go-sockaddr template that yields its name.
    /// Empty selects a private interface, or else the interface of the default route.
    pub network_interface: String,
    /// Exposure of the ports that name no host network.
    pub ports: PortSettings,
    /// Overrides for fingerprinted resources.
    pub overrides: Overrides,
    /// Resources withheld from tasks.
    pub reserved: Reserved,
    /// Lowest dynamic port.
    pub min_dynamic_port: u16,
    /// Highest dynamic port.
    pub max_dynamic_port: u16,
    /// Upper limit on a task's `kill_timeout`.
    pub max_kill_timeout: Nanos,
    /// Parent cgroup of all tasks.
    pub cgroup_parent: String,
    /// Maximum number of terminal allocations retained for their logs.
    pub gc_max_allocs: usize,
    /// Disk usage, in percent, above which terminal allocations are removed early. The default is
    /// 95, because many hosts are always above Nomad's 80.
    pub gc_disk_usage: i64,
    /// Further settings of the removal of terminal allocations.
    pub gc: GcSettings,
    /// Whether `alloc exec` is allowed.
    pub allows_exec: bool,
    /// Maximum number of allocations. 0 means unlimited.
    pub node_max_allocs: i64,
    /// Whether the servers delete the records of the node's dynamic host volumes with the node.
    pub gc_volumes_on_node_gc: bool,
    /// Whether native service discovery is enabled.
    pub service_discovery: bool,
    /// Whether services are discoverable while their checks are pending or failing, as they always
    /// are in Nomad.
    pub lists_unhealthy: bool,
    /// Named host networks.
    pub host_networks: BTreeMap<String, HostNetwork>,
    /// Template functions that are disabled. Names may contain `*` wildcards.
    pub denied_functions: Vec<String>,
    /// The other settings of templates.
    pub template: crate::template::config::TemplateConfig,
    /// Directories that jobs may mount by name.
    pub host_volumes: BTreeMap<String, HostVolume>,
    /// Names of the host volumes that the operator marked as shared with other nodes.
    pub shared_volumes: BTreeSet<String>,
    /// Directories and plugins of dynamic host volumes.
    pub dynamic_volumes: HostVolumeSettings,
    /// Bridge and subnet settings, or `None` if the agent cannot create networks. The IPv6 subnet
    /// defaults to one derived from the node ID.
    pub network: Option<NetworkConfig>,
    /// Whether the operator chose the bridge's IPv4 subnet. Otherwise the servers may replace the
    /// default one with a subnet that no other node has.
    pub has_configured_subnet: bool,
    /// Directories and time limit of CNI plugins.
    pub cni: stead_network::cni::Settings,
    /// GPUs and USB devices.
    pub devices: crate::device::DeviceSettings,
    /// Service DNS settings, or `None` if it is disabled.
    pub dns: Option<DnsConfig>,
    /// The agent's `consul` block.
    pub consul: stead_consul::ConsulConfig,
    /// Whether the agent also runs a server.
    pub has_local_server: bool,
    /// Environment of the agent process.
    pub host_env: BTreeMap<String, String>,
    /// Nomad version that the node reports.
    pub version: String,
    /// Limits for artifact downloads.
    pub artifacts: artifact::Limits,
    /// Proxy and CA settings for outbound HTTP.
    pub web: HttpClientConfig,
    /// Time an image is retained after its last task stops. `None` disables image garbage
    /// collection. The default is three minutes, as in Nomad.
    pub image_delay: Option<Duration>,
    /// Time between two samples of the usage history, in whole seconds. `None` turns it off.
    pub usage_history: Option<Duration>,
    /// Read-only Docker Engine API, or `None` if it is disabled.
    pub docker_api: Option<DockerApiConfig>,
    /// The Vault server, or `None` for the built-in store.
    pub vault: Option<stead_vault::NodeSettings>,
    /// Timeout for a graceful shutdown.
    pub grace: Duration,
    /// Whether the safe defaults apply, or the more permissive ones of 0.1.0.
    pub safe_defaults: bool,
}

/// Pace and inode limit of the removal of terminal allocations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct GcSettings {
    /// Interval of the disk checks while there are terminal allocations.
    pub interval: Duration,
    /// Inode usage, in percent, above which terminal allocations are removed early.
    pub inode_usage: i64,
    /// Number of allocations that are removed at once.
    pub parallel_destroys: usize,
}

impl Default for GcSettings {
    fn default() -> Self {
        Self { interval: Duration::from_mins(1), inode_usage: 95, parallel_destroys: usize::MAX }
    }
}

/// Exposure of the ports that name no host network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PortSettings {
    /// Addresses that they are published on.
    pub default_scope: DefaultScope,
    /// Static ports that are published on the public addresses too.
    pub public: Vec<u16>,
    /// RPC addresses of this agent and of its servers. The private interface that leads to them is
    /// preferred for advertising.
    pub cluster_addresses: Vec<IpAddr>,
}

impl Default for PortSettings {
    fn default() -> Self {
        let public = DEFAULT_PUBLIC_PORTS.to_vec();
        Self { default_scope: DefaultScope::Private, public, cluster_addresses: Vec::new() }
    }
}

/// Settings of the API that tasks get in place of Docker's socket.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DockerApiConfig {
    /// Namespaces whose jobs see the tasks of all namespaces. Names may contain `*` wildcards.
    pub node_wide_namespaces: Vec<String>,
}

/// Settings of the service DNS server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DnsConfig {
    /// Domain suffix of service names.
    pub domain: Domain,
    /// Loopback port to listen on. 0 picks a free port.
    pub port: u16,
}

/// Overrides for fingerprinted resources. 0 keeps the detected value.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Overrides {
    /// Total MHz of all cores.
    pub cpu_total_compute: i64,
    /// Total memory, in MiB.
    pub memory_total_mb: i64,
    /// Total disk space, in MiB.
    pub disk_total_mb: i64,
    /// Free disk space, in MiB.
    pub disk_free_mb: i64,
}

/// Resources withheld from tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reserved {
    /// CPU, in MHz.
    pub cpu: i64,
    /// Core IDs.
    pub cores: Vec<u16>,
    /// Memory, in MiB.
    pub memory: i64,
    /// Disk space, in MiB.
    pub disk: i64,
    /// Ports and port ranges, such as `22,80,8500-8600`.
    pub ports: String,
}

/// A named host network.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostNetwork {
    /// Selects the addresses in this range.
    pub cidr: String,
    /// Selects the addresses of this interface.
    pub interface: String,
    /// Ports that are never assigned to tasks.
    pub reserved_ports: String,
}

/// A directory that jobs may mount by name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostVolume {
    /// Path on the host.
    pub path: PathBuf,
    /// Whether all mounts are read-only.
    pub read_only: bool,
}

impl ClientConfig {
    /// Returns the default configuration with the given directories.
    pub fn new(state_dir: PathBuf, alloc_dir: PathBuf) -> Self {
        Self {
            name: "localhost".to_owned(),
            region: "global".to_owned(),
            datacenter: "dc1".to_owned(),
            node_class: String::new(),
            node_pool: "default".to_owned(),
            meta: BTreeMap::new(),
            dynamic_volumes: HostVolumeSettings::in_dir(&state_dir),
            state_dir,
            alloc_dir,
            http_addr: String::new(),
            network_interface: String::new(),
            ports: PortSettings::default(),
            overrides: Overrides::default(),
            reserved: Reserved::default(),
            min_dynamic_port: 20_000,
            max_dynamic_port: 32_000,
            max_kill_timeout: crate::restrictions::DEFAULT_MAX_KILL_TIMEOUT,
            cgroup_parent: "/stead.slice".to_owned(),
            gc_max_allocs: 50,
            gc_disk_usage: 95,
            gc: GcSettings::default(),
            allows_exec: true,
            node_max_allocs: 0,
            gc_volumes_on_node_gc: false,
            service_discovery: true,
            lists_unhealthy: false,
            host_networks: BTreeMap::new(),
            template: crate::template::config::TemplateConfig::default(),
            denied_functions: stead_template::DENIED.map(str::to_owned).to_vec(),
            host_volumes: BTreeMap::new(),
            shared_volumes: BTreeSet::new(),
            network: None,
            has_configured_subnet: false,
            cni: stead_network::cni::Settings::default(),
            devices: crate::device::DeviceSettings::default(),
            dns: None,
            has_local_server: false,
            consul: stead_consul::ConsulConfig::default(),
            host_env: BTreeMap::new(),
            version: stead_model::NOMAD_VERSION.to_owned(),
            artifacts: artifact::Limits::default(),
            web: HttpClientConfig::default(),
            image_delay: Some(Duration::from_mins(3)),
            usage_history: Some(crate::history::DEFAULT_INTERVAL),
            docker_api: None,
            vault: None,
            grace: Duration::from_secs(5),
            safe_defaults: true,
        }
    }
}

//! Nodes, their resources and their drain state. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::id::NodeId;
use super::network::NetworkResource;
use super::time::{self, Nanos, Timestamp};
use super::{Index, go_json};

/// A machine that runs allocations.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Node {
    /// UUID, stored in the node's data directory.
    #[serde(rename = "ID")]
    pub id: NodeId,
    /// Secret that authenticates the node. Never returned by the API.
    #[serde(rename = "SecretID")]
    pub secret_id: String,
    /// Datacenter.
    pub datacenter: String,
    /// Node name.
    pub name: String,
    /// Address of the node's HTTP API.
    #[serde(rename = "HTTPAddr")]
    pub http_addr: String,
    /// Whether the HTTP API uses TLS.
    #[serde(rename = "TLSEnabled")]
    pub tls_enabled: bool,
    /// Parent cgroup of the node's tasks.
    pub cgroup_parent: String,
    /// Fingerprinted attributes.
    pub attributes: BTreeMap<String, String>,
    /// Total resources.
    pub node_resources: NodeResources,
    /// Resources withheld from tasks.
    pub reserved_resources: NodeReservedResources,
    /// Links to other systems.
    pub links: BTreeMap<String, String>,
    /// Free-form metadata.
    pub meta: BTreeMap<String, String>,
    /// Operator-assigned class.
    pub node_class: String,
    /// Node pool.
    pub node_pool: String,
    /// Hash of all non-unique properties. Nodes with the same computed class are equally feasible.
    pub computed_class: String,
    /// Set while the node is draining.
    pub drain_strategy: Option<DrainStrategy>,
    /// Whether the node accepts new allocations.
    pub scheduling_eligibility: Eligibility,
    /// Liveness status.
    pub status: NodeStatus,
    /// Human-readable reason for `status`.
    pub status_description: String,
    /// Time of the last status change, in Unix seconds.
    pub status_updated_at: i64,
    /// The last ten events.
    #[serde(with = "go_json")]
    pub events: Vec<NodeEvent>,
    /// Driver status by name.
    pub drivers: BTreeMap<String, DriverInfo>,
    /// CSI controller plugins, stored as reported.
    #[serde(rename = "CSIControllerPlugins")]
    pub csi_controller_plugins: BTreeMap<String, Value>,
    /// CSI node plugins, stored as reported.
    #[serde(rename = "CSINodePlugins")]
    pub csi_node_plugins: BTreeMap<String, Value>,
    /// Host volumes by name.
    pub host_volumes: BTreeMap<String, HostVolumeInfo>,
    /// Whether the node's volumes are garbage-collected with it.
    #[serde(rename = "GCVolumesOnNodeGC")]
    pub gc_volumes_on_node_gc: bool,
    /// Named host networks.
    #[serde(with = "go_json")]
    pub host_networks: BTreeMap<String, HostNetworkInfo>,
    /// Outcome of the last drain.
    pub last_drain: Option<DrainMetadata>,
    /// Maximum number of allocations, or 0 for no limit.
    pub node_max_allocs: i64,
    /// Raft index of the last missed heartbeat.
    pub last_missed_heartbeat_index: Index,
    /// Raft index of the node's last allocation update.
    pub last_alloc_update_index: Index,
    /// The key that signed the node's identity.
    #[serde(rename = "IdentitySigningKeyID")]
    pub identity_signing_key_id: String,
    /// Raft index of the first registration.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
}

impl Node {
    /// Maximum number of retained events.
    pub const KEPT_EVENTS: usize = 10;

    /// Whether the node is ready, eligible and not draining.
    pub fn is_ready(&self) -> bool {
        self.status == NodeStatus::Ready
            && self.drain_strategy.is_none()
            && self.scheduling_eligibility == Eligibility::Eligible
            && !crate::fencing::is_broken(self)
    }

    /// Returns the events in a newer registration of this node that are not recorded yet.
    pub fn news<'a>(&self, reported: &'a Self) -> impl Iterator<Item = &'a NodeEvent> {
        let is_truncated = self.events.len() == Self::KEPT_EVENTS;
        let oldest = self.events.first().filter(|_| is_truncated).map(|event| event.timestamp);
        let is_known = move |event: &NodeEvent| {
            oldest.is_some_and(|oldest| event.timestamp < oldest)
                || self.events.iter().any(|known| {
                    known.timestamp == event.timestamp && known.message == event.message
                })
        };
        reported.events.iter().filter(move |event| !is_known(event))
    }

    /// Appends an event, dropping the oldest beyond [`Self::KEPT_EVENTS`].
    pub fn push_event(&mut self, event: NodeEvent) {
        self.events.push(event);
        if self.events.len() > Self::KEPT_EVENTS {
            self.events.remove(0);
        }
    }
}

/// Liveness status of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeStatus {
    /// Registered, but has not reported its allocations yet.
    #[default]
    Initializing,
    /// Heartbeating.
    Ready,
    /// Missed its heartbeat. Its allocations are lost.
    Down,
    /// Missed its heartbeat. Its allocations may reconnect.
    Disconnected,
}

/// Whether a node accepts new allocations.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Eligibility {
    /// Accepts new allocations.
    #[default]
    Eligible,
    /// Accepts no new allocations.
    Ineligible,
}

/// Total resources of a node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeResources {
    /// CPU capacity.
    pub cpu: NodeCpu,
    /// CPU topology.
    pub processors: NodeProcessors,
    /// Memory.
    pub memory: NodeMemory,
    /// Disk.
    pub disk: NodeDisk,
    /// Devices.
    #[serde(with = "go_json")]
    pub devices: Vec<NodeDevice>,
    /// Addresses by interface.
    #[serde(with = "go_json")]
    pub node_networks: Vec<NodeNetwork>,
    /// Legacy form of `node_networks`.
    #[serde(with = "go_json")]
    pub networks: Vec<NetworkResource>,
    /// Lower bound of the dynamic port range.
    pub min_dynamic_port: u16,
    /// Upper bound of the dynamic port range.
    pub max_dynamic_port: u16,
}

/// An update to a node's metadata. `None` removes the key.
pub type MetaChange = BTreeMap<String, Option<String>>;

/// CPU capacity of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeCpu {
    /// Total MHz of all cores.
    pub cpu_shares: i64,
    /// Number of cores.
    pub total_cpu_cores: u16,
    /// Cores that tasks may reserve exclusively.
    #[serde(with = "go_json")]
    pub reservable_cpu_cores: Vec<u16>,
}

/// CPU topology, stored as reported.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeProcessors {
    /// The topology.
    pub topology: Option<Value>,
}

/// A node's memory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeMemory {
    /// MiB.
    #[serde(rename = "MemoryMB")]
    pub memory_mb: i64,
}

/// A node's disk.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeDisk {
    /// MiB.
    #[serde(rename = "DiskMB")]
    pub disk_mb: i64,
}

/// Devices of one kind on a node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeDevice {
    /// Vendor.
    pub vendor: String,
    /// Type.
    #[serde(rename = "Type")]
    pub kind: String,
    /// Model.
    pub name: String,
    /// Device instances.
    #[serde(with = "go_json")]
    pub instances: Vec<Value>,
    /// Fingerprinted attributes.
    #[serde(with = "go_json")]
    pub attributes: BTreeMap<String, Value>,
}

/// A network interface of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeNetwork {
    /// `host` or `bridge`.
    pub mode: String,
    /// Interface name.
    pub device: String,
    /// MAC address.
    pub mac_address: String,
    /// Link speed in Mbit/s.
    pub speed: i64,
    /// Addresses of the interface.
    #[serde(with = "go_json")]
    pub addresses: Vec<NodeAddress>,
}

/// An address of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeAddress {
    /// `ipv4` or `ipv6`.
    pub family: String,
    /// The host network of the address: `default` or a configured name.
    pub alias: String,
    /// The address.
    pub address: String,
    /// Ports withheld from tasks.
    pub reserved_ports: String,
    /// Gateway address.
    pub gateway: String,
}

/// Resources withheld from tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeReservedResources {
    /// CPU.
    pub cpu: NodeReservedCpu,
    /// Memory.
    pub memory: NodeMemory,
    /// Disk.
    pub disk: NodeDisk,
    /// Ports.
    pub networks: NodeReservedNetworks,
}

/// CPU withheld from tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeReservedCpu {
    /// MHz.
    pub cpu_shares: i64,
    /// Core IDs.
    #[serde(with = "go_json")]
    pub reserved_cpu_cores: Vec<u16>,
}

/// Ports withheld from tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeReservedNetworks {
    /// Ports and ranges, such as `22,80,8000-9000`.
    pub reserved_host_ports: String,
}

/// Status of a driver on a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DriverInfo {
    /// Fingerprinted attributes.
    #[serde(with = "go_json")]
    pub attributes: BTreeMap<String, String>,
    /// Whether the driver is present.
    pub detected: bool,
    /// Whether the driver can run tasks.
    pub healthy: bool,
    /// Human-readable reason for `healthy`.
    pub health_description: String,
    /// Time of the last update.
    #[serde(with = "time::rfc3339")]
    pub update_time: Timestamp,
}

/// A host volume of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct HostVolumeInfo {
    /// Volume name.
    pub name: String,
    /// Path on the host.
    pub path: String,
    /// Whether the volume is read-only.
    pub read_only: bool,
    /// Set for dynamic volumes, which the servers create.
    #[serde(rename = "ID")]
    pub id: String,
}

/// A named host network of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct HostNetworkInfo {
    /// Network name.
    pub name: String,
    /// Selects the addresses within this subnet.
    #[serde(rename = "CIDR")]
    pub cidr: String,
    /// Selects the addresses of this interface.
    pub interface: String,
    /// Ports withheld from tasks.
    pub reserved_ports: String,
}

/// An entry in a node's event history.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeEvent {
    /// Human-readable message.
    pub message: String,
    /// `Drain`, `Driver`, `Heartbeat`, `Cluster`, `Scheduler` or `Storage`, or `Client` for events
    /// that the node reports.
    pub subsystem: String,
    /// Structured details.
    #[serde(with = "go_json")]
    pub details: BTreeMap<String, String>,
    /// Time of the event.
    #[serde(with = "time::rfc3339")]
    pub timestamp: Timestamp,
    /// Raft index at which the event was recorded.
    pub create_index: Index,
}

impl NodeEvent {
    /// Creates an event. Its time and index are set when it is recorded.
    pub fn new(subsystem: &str, message: &str) -> Self {
        Self { message: message.to_owned(), subsystem: subsystem.to_owned(), ..Self::default() }
    }
}

/// Parameters of an active drain.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DrainStrategy {
    /// Time limit. A negative value forces the drain immediately, and 0 means no limit.
    pub deadline: Nanos,
    /// Whether system jobs keep running.
    pub ignore_system_jobs: bool,
    /// Time at which all remaining allocations are stopped.
    #[serde(with = "time::rfc3339")]
    pub force_deadline: Timestamp,
    /// Start time.
    #[serde(with = "time::rfc3339")]
    pub started_at: Timestamp,
}

/// Outcome of a node's last drain.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DrainMetadata {
    /// Start time.
    #[serde(with = "time::rfc3339")]
    pub started_at: Timestamp,
    /// Time of the last change.
    #[serde(with = "time::rfc3339")]
    pub updated_at: Timestamp,
    /// `draining`, `complete` or `canceled`.
    pub status: String,
    /// Accessor ID of the token that requested the drain.
    #[serde(rename = "AccessorID")]
    pub accessor_id: String,
    /// Operator-supplied metadata, such as the reason.
    #[serde(with = "go_json")]
    pub meta: BTreeMap<String, String>,
}

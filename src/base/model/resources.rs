//! Requested and allocated resources. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::constraint::{Affinity, Constraint};
use super::go_json;
use super::network::{NetworkResource, Port};
use super::task::Lifecycle;

/// Resources that a task requests.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Resources {
    /// CPU in MHz, or 0 if `cores` is set.
    #[serde(rename = "CPU")]
    pub cpu: i64,
    /// Number of exclusive cores.
    pub cores: i64,
    /// Reserved memory in MiB. Also the hard limit unless `memory_max` is set.
    #[serde(rename = "MemoryMB")]
    pub memory_mb: i64,
    /// Oversubscription limit in MiB: 0 for no oversubscription, -1 for unlimited.
    #[serde(rename = "MemoryMaxMB")]
    pub memory_max_mb: i64,
    /// Legacy, always 0.
    #[serde(rename = "DiskMB")]
    pub disk_mb: i64,
    /// Size of the task's secrets directory in MiB. 0 means 1.
    #[serde(rename = "SecretsMB")]
    pub secrets_mb: i64,
    /// Legacy.
    #[serde(rename = "IOPS")]
    pub iops: i64,
    /// Legacy task networks.
    #[serde(with = "go_json")]
    pub networks: Vec<NetworkResource>,
    /// Devices.
    #[serde(with = "go_json")]
    pub devices: Vec<RequestedDevice>,
    /// Memory locality.
    #[serde(rename = "NUMA")]
    pub numa: Option<Numa>,
}

/// Memory locality of reserved cores.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Numa {
    /// `none`, `prefer` or `require`.
    pub affinity: String,
    /// Devices that must be on the same NUMA node.
    #[serde(with = "go_json")]
    pub devices: Vec<String>,
}

/// Devices that a task requests.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RequestedDevice {
    /// `type`, `vendor/type` or `vendor/type/name`.
    pub name: String,
    /// Number of devices.
    pub count: u64,
    /// Constraints on the device.
    #[serde(with = "go_json")]
    pub constraints: Vec<Constraint>,
    /// Affinities for the device.
    #[serde(with = "go_json")]
    pub affinities: Vec<Affinity>,
}

/// Resources assigned to an allocation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AllocatedResources {
    /// By task name.
    #[serde(with = "go_json")]
    pub tasks: BTreeMap<String, AllocatedTaskResources>,
    /// Lifecycle of each task; `null` for main tasks.
    #[serde(with = "go_json")]
    pub task_lifecycles: BTreeMap<String, Option<Lifecycle>>,
    /// Resources shared by all tasks.
    pub shared: AllocatedSharedResources,
}

/// Resources assigned to one task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AllocatedTaskResources {
    /// CPU.
    pub cpu: AllocatedCpu,
    /// Memory.
    pub memory: AllocatedMemory,
    /// Legacy task networks.
    #[serde(with = "go_json")]
    pub networks: Vec<NetworkResource>,
    /// Devices.
    #[serde(with = "go_json")]
    pub devices: Vec<AllocatedDevice>,
}

/// Assigned CPU shares and cores.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AllocatedCpu {
    /// MHz.
    pub cpu_shares: i64,
    /// IDs of the task's exclusive cores.
    #[serde(with = "go_json")]
    pub reserved_cores: Vec<u16>,
}

/// Memory in MiB.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AllocatedMemory {
    /// The reservation.
    #[serde(rename = "MemoryMB")]
    pub memory_mb: i64,
    /// The hard limit if it exceeds the reservation, otherwise 0.
    #[serde(rename = "MemoryMaxMB")]
    pub memory_max_mb: i64,
}

/// Devices assigned to a task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AllocatedDevice {
    /// Vendor.
    pub vendor: String,
    /// Type.
    #[serde(rename = "Type")]
    pub kind: String,
    /// Model.
    pub name: String,
    /// Instance IDs.
    #[serde(rename = "DeviceIDs", with = "go_json")]
    pub device_ids: Vec<String>,
}

/// Resources shared by an allocation's tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AllocatedSharedResources {
    /// Group networks, with their assigned ports.
    #[serde(with = "go_json")]
    pub networks: Vec<NetworkResource>,
    /// Ephemeral disk in MiB.
    #[serde(rename = "DiskMB")]
    pub disk_mb: i64,
    /// Every port of the group, with its host address.
    #[serde(with = "go_json")]
    pub ports: Vec<AllocatedPort>,
}

/// A port assigned to an allocation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AllocatedPort {
    /// The port's label in the job.
    pub label: String,
    /// The port on the host.
    pub value: u16,
    /// The port inside the allocation, or 0 if it equals `value`.
    #[serde(skip_serializing_if = "is_zero")]
    pub to: u16,
    /// The host address that the port is published on.
    #[serde(rename = "HostIP")]
    pub host_ip: String,
    /// Whether other allocations may share the port.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ignore_collision: bool,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_zero(port: &u16) -> bool {
    *port == 0
}

impl From<&Port> for AllocatedPort {
    fn from(port: &Port) -> Self {
        Self {
            label: port.label.clone(),
            value: u16::try_from(port.value).unwrap_or_default(),
            to: u16::try_from(port.to).unwrap_or_default(),
            host_ip: String::new(),
            ignore_collision: port.ignore_collision,
        }
    }
}

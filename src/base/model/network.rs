//! Group networks and ports. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::go_json;

/// A requested or allocated network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NetworkResource {
    /// `host`, `bridge`, `none`, `cni/<name>`; empty means host.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub mode: String,
    /// Legacy: device name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub device: String,
    /// Legacy: subnet.
    #[serde(rename = "CIDR", skip_serializing_if = "String::is_empty")]
    pub cidr: String,
    /// Legacy: IP address.
    #[serde(rename = "IP", skip_serializing_if = "String::is_empty")]
    pub ip: String,
    /// The host name inside the network namespace.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub hostname: String,
    /// Legacy: bandwidth.
    #[serde(rename = "MBits", skip_serializing_if = "is_zero")]
    pub mbits: i64,
    /// Resolver settings.
    #[serde(rename = "DNS", skip_serializing_if = "Option::is_none")]
    pub dns: Option<DnsConfig>,
    /// Static ports.
    #[serde(skip_serializing_if = "Vec::is_empty", with = "go_json")]
    pub reserved_ports: Vec<Port>,
    /// Ports whose host number the scheduler assigns.
    #[serde(skip_serializing_if = "Vec::is_empty", with = "go_json")]
    pub dynamic_ports: Vec<Port>,
    /// Arguments for CNI plugins.
    #[serde(rename = "CNI", skip_serializing_if = "Option::is_none")]
    pub cni: Option<CniConfig>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_zero(number: &i64) -> bool {
    *number == 0
}

impl NetworkResource {
    /// Returns the static ports, then the dynamic ports.
    pub fn ports(&self) -> impl Iterator<Item = &Port> {
        self.reserved_ports.iter().chain(&self.dynamic_ports)
    }
}

/// Contents of a task's `resolv.conf`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DnsConfig {
    /// `nameserver` lines.
    #[serde(with = "go_json")]
    pub servers: Vec<String>,
    /// The `search` line.
    #[serde(with = "go_json")]
    pub searches: Vec<String>,
    /// The `options` line.
    #[serde(with = "go_json")]
    pub options: Vec<String>,
}

/// Arguments for CNI plugins.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CniConfig {
    /// Passed as `CNI_ARGS`.
    #[serde(with = "go_json")]
    pub args: BTreeMap<String, String>,
}

/// A port of a group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Port {
    /// Label, unique within the group.
    pub label: String,
    /// Host port, or 0 until one is assigned.
    #[serde(skip_serializing_if = "is_zero")]
    pub value: i64,
    /// Port inside the allocation. 0 means `value` in the host's network namespace, and -1 always
    /// means `value`.
    #[serde(skip_serializing_if = "is_zero")]
    pub to: i64,
    /// The named host network to publish on, normally `default`.
    pub host_network: String,
    /// Whether other allocations may share this static port (host mode only).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ignore_collision: bool,
}

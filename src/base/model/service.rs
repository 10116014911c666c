//! Service definitions, health checks and catalog entries. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use super::id::{AllocId, NodeId};
use super::task::WorkloadIdentity;
use super::time::Nanos;
use super::{Index, go_json};

/// A `service` block.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Service {
    /// Name in the catalog.
    pub name: String,
    /// The task that provides the service, or empty for a group service.
    pub task_name: String,
    /// A port label or number.
    pub port_label: String,
    /// Selects the address to advertise.
    pub address_mode: String,
    /// A custom address to advertise.
    pub address: String,
    /// Consul only.
    pub enable_tag_override: bool,
    /// Tags.
    #[serde(with = "go_json")]
    pub tags: Vec<String>,
    /// Tags while the allocation is a canary.
    #[serde(with = "go_json")]
    pub canary_tags: Vec<String>,
    /// Health checks.
    #[serde(with = "go_json")]
    pub checks: Vec<ServiceCheck>,
    /// Consul only. Stored as submitted.
    pub connect: Option<Value>,
    /// Consul only.
    #[serde(with = "go_json")]
    pub meta: BTreeMap<String, String>,
    /// Consul only.
    #[serde(with = "go_json")]
    pub canary_meta: BTreeMap<String, String>,
    /// Consul only.
    #[serde(with = "go_json")]
    pub tagged_addresses: BTreeMap<String, String>,
    /// Namespace in the catalog.
    pub namespace: String,
    /// Treatment of the service's checks during a deployment.
    pub on_update: String,
    /// `nomad` for the built-in catalog, or `consul`.
    pub provider: String,
    /// Consul only.
    pub cluster: String,
    /// Consul only.
    pub kind: String,
    /// Consul only.
    pub identity: Option<WorkloadIdentity>,
    /// Consul only.
    pub weights: Option<Weights>,
}

/// Consul's weights of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Weights {
    /// Weight while passing.
    pub passing: i64,
    /// Weight while in warning state.
    pub warning: i64,
}

/// A service's `check` block.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[expect(clippy::struct_excessive_bools, reason = "Nomad's check has these flags")]
pub struct ServiceCheck {
    /// Check name.
    pub name: String,
    /// `tcp`, `http`, `script` or `grpc`.
    #[serde(rename = "Type")]
    pub kind: String,
    /// Command of a script check.
    pub command: String,
    /// Arguments of the command.
    #[serde(with = "go_json")]
    pub args: Vec<String>,
    /// The HTTP path.
    pub path: String,
    /// `http` or `https`.
    pub protocol: String,
    /// Overrides the service's port.
    pub port_label: String,
    /// Consul only.
    pub expose: bool,
    /// Selects the address to probe.
    pub address_mode: String,
    /// Time between probes.
    pub interval: Nanos,
    /// Timeout of one probe.
    pub timeout: Nanos,
    /// Status before the first result.
    pub initial_status: String,
    /// Server name for TLS verification.
    #[serde(rename = "TLSServerName")]
    pub tls_server_name: String,
    /// Whether TLS verification is skipped.
    #[serde(rename = "TLSSkipVerify")]
    pub tls_skip_verify: bool,
    /// The HTTP method.
    pub method: String,
    /// HTTP headers.
    #[serde(with = "go_json")]
    pub header: BTreeMap<String, Vec<String>>,
    /// Policy for restarting the task when the check fails.
    pub check_restart: Option<CheckRestart>,
    /// The gRPC service.
    #[serde(rename = "GRPCService")]
    pub grpc_service: String,
    /// Whether gRPC uses TLS.
    #[serde(rename = "GRPCUseTLS")]
    pub grpc_use_tls: bool,
    /// The task in which a script check runs.
    pub task_name: String,
    /// Consecutive successes required to pass.
    pub success_before_passing: i64,
    /// Consecutive failures required to become critical.
    pub failures_before_critical: i64,
    /// Consecutive failures required to enter the warning state.
    pub failures_before_warning: i64,
    /// The HTTP body.
    pub body: String,
    /// Treatment of the check during a deployment.
    pub on_update: String,
    /// Free-form notes.
    pub notes: String,
}

/// Policy for restarting a task whose check fails.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CheckRestart {
    /// Consecutive failures that trigger a restart.
    pub limit: i64,
    /// Time after a start during which failures are ignored.
    pub grace: Nanos,
    /// Whether warnings count as healthy.
    pub ignore_warnings: bool,
}

/// Status of a check, or of a service according to its checks. The names are Nomad's.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CheckStatus {
    /// No result yet.
    Pending,
    /// Passing, or there are no checks.
    #[default]
    Success,
    /// Failing.
    Failure,
}

/// A service instance, as reported by the allocation's node. Stored inside the allocation, so that
/// the catalog cannot outlive it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Registration {
    /// Unique in the cluster.
    #[serde(rename = "ID")]
    pub id: String,
    /// The service's name.
    pub name: String,
    /// Service tags.
    pub tags: Vec<String>,
    /// Advertised address.
    pub address: String,
    /// Advertised port, or 0 for none.
    pub port: u16,
    /// Datacenter of the node.
    pub datacenter: String,
    /// The task that provides the service, or empty for a group service.
    pub task: String,
    /// Aggregate status of the checks.
    pub status: CheckStatus,
    /// Whether an operator deleted the entry from the catalog. Cleared when the service registers
    /// again.
    pub withdrawn: bool,
    /// Raft index of the first registration.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
}

/// A catalog entry, with the IDs of its allocation, job and node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceRegistration {
    /// Unique in the cluster.
    #[serde(rename = "ID")]
    pub id: String,
    /// The service's name.
    pub service_name: String,
    /// Namespace of the job.
    pub namespace: String,
    /// ID of the node.
    #[serde(rename = "NodeID")]
    pub node_id: NodeId,
    /// Datacenter of the node.
    pub datacenter: String,
    /// ID of the job.
    #[serde(rename = "JobID")]
    pub job_id: String,
    /// ID of the allocation.
    #[serde(rename = "AllocID")]
    pub alloc_id: AllocId,
    /// Service tags.
    pub tags: Vec<String>,
    /// Advertised address.
    pub address: String,
    /// Advertised port, or 0 for none.
    pub port: u16,
    /// Raft index of the first registration.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
    /// Aggregate status of the checks. Not serialized, because Nomad's API has no such field.
    #[serde(skip)]
    pub status: CheckStatus,
}

impl ServiceRegistration {
    /// Returns the rendezvous hash of this instance for `key`; the smallest is selected first. A
    /// key keeps its instances when others are removed. The input bytes are the same as Nomad's, so
    /// both select the same instances.
    pub fn priority(&self, key: &[u8]) -> [u8; 32] {
        let mut hash = Sha256::new_with_prefix(u64::from(self.port).to_be_bytes());
        let alloc = self.alloc_id.as_str();
        let parts: [&str; 5] =
            [alloc, &self.id, &self.namespace, &self.address, &self.service_name];
        for part in parts.into_iter().chain(self.tags.iter().map(String::as_str)) {
            hash.update(part);
        }
        hash.update(key);
        hash.finalize().into()
    }
}

/// The latest result of an allocation's check, as returned by the node's API.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AllocCheck {
    /// Unique in the cluster.
    #[serde(rename = "ID")]
    pub id: String,
    /// Check name.
    pub check: String,
    /// The allocation's name.
    pub group: String,
    /// `healthiness`, or `readiness` if deployments ignore the check.
    pub mode: String,
    /// Output of the last probe.
    pub output: String,
    /// The service's name.
    pub service: String,
    /// The task that provides the service, or empty for a group service.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub task: String,
    /// Current status.
    pub status: CheckStatus,
    /// HTTP status, or exit code of a script.
    #[serde(skip_serializing_if = "is_zero")]
    pub status_code: u16,
    /// Time of the last probe, in Unix seconds.
    pub timestamp: i64,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_zero(code: &u16) -> bool {
    *code == 0
}

//! ◆ Services a group or task offers, and how their health is checked.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use super::id::{AllocId, NodeId};
use super::task::WorkloadIdentity;
use super::time::Nanos;
use super::{Index, go_json};

/// A service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Service {
    /// Its name in the catalogue.
    pub name: String,
    /// The task that offers it; empty for the group.
    pub task_name: String,
    /// A port label or number.
    pub port_label: String,
    /// Which address is published.
    pub address_mode: String,
    /// An address of the user's own.
    pub address: String,
    /// Consul.
    pub enable_tag_override: bool,
    /// Tags.
    #[serde(with = "go_json")]
    pub tags: Vec<String>,
    /// Tags while the allocation is a canary.
    #[serde(with = "go_json")]
    pub canary_tags: Vec<String>,
    /// Checks.
    #[serde(with = "go_json")]
    pub checks: Vec<ServiceCheck>,
    /// Consul; kept as given.
    pub connect: Option<Value>,
    /// Consul.
    #[serde(with = "go_json")]
    pub meta: BTreeMap<String, String>,
    /// Consul.
    #[serde(with = "go_json")]
    pub canary_meta: BTreeMap<String, String>,
    /// Consul.
    #[serde(with = "go_json")]
    pub tagged_addresses: BTreeMap<String, String>,
    /// Its namespace in the catalogue.
    pub namespace: String,
    /// How an update treats its checks.
    pub on_update: String,
    /// `nomad` for the catalogue that is built in, or `consul`.
    pub provider: String,
    /// Consul.
    pub cluster: String,
    /// Consul.
    pub kind: String,
    /// Consul.
    pub identity: Option<WorkloadIdentity>,
    /// Consul.
    pub weights: Option<Weights>,
}

/// Consul's weights of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Weights {
    /// When passing.
    pub passing: i64,
    /// When warning.
    pub warning: i64,
}

/// How a service's health is checked.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[expect(clippy::struct_excessive_bools, reason = "Nomad's check has these flags")]
pub struct ServiceCheck {
    /// Its name.
    pub name: String,
    /// `tcp`, `http`, `script` or `grpc`.
    #[serde(rename = "Type")]
    pub kind: String,
    /// The script.
    pub command: String,
    /// Its arguments.
    #[serde(with = "go_json")]
    pub args: Vec<String>,
    /// The HTTP path.
    pub path: String,
    /// `http` or `https`.
    pub protocol: String,
    /// The port, when it is not the service's.
    pub port_label: String,
    /// Consul.
    pub expose: bool,
    /// Which address is asked.
    pub address_mode: String,
    /// The wait between checks.
    pub interval: Nanos,
    /// How long one may take.
    pub timeout: Nanos,
    /// The status before the first.
    pub initial_status: String,
    /// The name TLS expects.
    #[serde(rename = "TLSServerName")]
    pub tls_server_name: String,
    /// Whether TLS is not verified.
    #[serde(rename = "TLSSkipVerify")]
    pub tls_skip_verify: bool,
    /// The HTTP method.
    pub method: String,
    /// HTTP headers.
    #[serde(with = "go_json")]
    pub header: BTreeMap<String, Vec<String>>,
    /// When a failing check restarts the task.
    pub check_restart: Option<CheckRestart>,
    /// The gRPC service.
    #[serde(rename = "GRPCService")]
    pub grpc_service: String,
    /// Whether gRPC uses TLS.
    #[serde(rename = "GRPCUseTLS")]
    pub grpc_use_tls: bool,
    /// The task that runs a script.
    pub task_name: String,
    /// Successes in a row before it passes.
    pub success_before_passing: i64,
    /// Failures in a row before it is critical.
    pub failures_before_critical: i64,
    /// Failures in a row before it warns.
    pub failures_before_warning: i64,
    /// The HTTP body.
    pub body: String,
    /// How an update treats it.
    pub on_update: String,
    /// For people.
    pub notes: String,
}

/// When a failing check restarts the task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CheckRestart {
    /// Failures in a row.
    pub limit: i64,
    /// How long after a start they are not counted.
    pub grace: Nanos,
    /// Whether warnings do not count.
    pub ignore_warnings: bool,
}

/// How a check is, and a service by its checks. Nomad's words.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CheckStatus {
    /// Nobody knows yet.
    Pending,
    /// It is well, or nothing is checked.
    #[default]
    Success,
    /// It is not.
    Failure,
}

/// A service that an allocation offers, as its node tells it. It is a part of the allocation, so that the catalogue
/// never has what does not run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Registration {
    /// Unique in the cluster.
    #[serde(rename = "ID")]
    pub id: String,
    /// The service's name.
    pub name: String,
    /// Its tags.
    pub tags: Vec<String>,
    /// Where it is reached.
    pub address: String,
    /// Its port; 0 for none.
    pub port: u16,
    /// Its node's.
    pub datacenter: String,
    /// The task that offers it; empty for the group.
    pub task: String,
    /// By its checks.
    pub status: CheckStatus,
    /// Whether a person took it out of the catalogue. It comes back when it is offered anew.
    pub withdrawn: bool,
    /// When it was first told.
    pub create_index: Index,
    /// When it last changed.
    pub modify_index: Index,
}

/// An entry of the catalogue, with what it is an entry of.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceRegistration {
    /// Unique in the cluster.
    #[serde(rename = "ID")]
    pub id: String,
    /// The service's name.
    pub service_name: String,
    /// The job's namespace.
    pub namespace: String,
    /// The node it is on.
    #[serde(rename = "NodeID")]
    pub node_id: NodeId,
    /// The node's datacenter.
    pub datacenter: String,
    /// Its job.
    #[serde(rename = "JobID")]
    pub job_id: String,
    /// Its allocation.
    #[serde(rename = "AllocID")]
    pub alloc_id: AllocId,
    /// Its tags.
    pub tags: Vec<String>,
    /// Where it is reached.
    pub address: String,
    /// Its port; 0 for none.
    pub port: u16,
    /// When it was first told.
    pub create_index: Index,
    /// When it last changed.
    pub modify_index: Index,
    /// By its checks. Nomad: the API does not show it.
    #[serde(skip)]
    pub status: CheckStatus,
}

impl ServiceRegistration {
    /// How early it is chosen for a key, the smallest first: rendezvous hashing, so a key keeps its instances when others go.
    /// Over the same bytes as Nomad's servers, so that all choose the same.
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

/// How a check of an allocation is, as people ask its node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AllocCheck {
    /// Unique in the cluster.
    #[serde(rename = "ID")]
    pub id: String,
    /// Its name.
    pub check: String,
    /// The allocation's name.
    pub group: String,
    /// `healthiness`, or `readiness` when deployments do not look at it.
    pub mode: String,
    /// What the last answer said.
    pub output: String,
    /// The service's name.
    pub service: String,
    /// The task that offers the service; empty for the group.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub task: String,
    /// What is known.
    pub status: CheckStatus,
    /// The status of an HTTP answer or the exit code of a script.
    #[serde(skip_serializing_if = "is_zero")]
    pub status_code: u16,
    /// When the last answer came, in seconds.
    pub timestamp: i64,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde calls it so")]
fn is_zero(code: &u16) -> bool {
    *code == 0
}

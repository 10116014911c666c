//! The `identity`, `secret`, `vault` and `consul` blocks as clients send them.
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
pub use stead_model::task::Secret;
use stead_model::{Nanos, task};

use super::List;

/// A signed token that identifies a workload.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct WorkloadIdentity {
    pub name: String,
    pub audience: List<String>,
    pub change_mode: String,
    pub change_signal: String,
    pub env: bool,
    pub file: bool,
    pub filepath: String,
    pub service_name: String,
    #[serde(rename = "TTL")]
    pub ttl: i64,
    pub extra_claims: List<String>,
}

/// Settings of a task's Vault token.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Vault {
    pub policies: List<String>,
    pub role: String,
    pub namespace: Option<String>,
    pub cluster: String,
    pub env: Option<bool>,
    pub disable_file: Option<bool>,
    pub change_mode: Option<String>,
    pub change_signal: Option<String>,
    pub allow_token_expiration: Option<bool>,
}

/// Selects a Consul cluster, namespace and partition.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Consul {
    pub namespace: String,
    pub cluster: String,
    pub partition: String,
}

impl WorkloadIdentity {
    pub(super) fn canonical(self) -> task::WorkloadIdentity {
        task::WorkloadIdentity {
            name: self.name,
            audience: self.audience.unwrap_or_default(),
            change_mode: self.change_mode,
            change_signal: self.change_signal.to_uppercase(),
            env: self.env,
            file: self.file,
            filepath: self.filepath,
            service_name: self.service_name,
            ttl: Nanos(self.ttl),
            extra_claims: self.extra_claims.unwrap_or_default(),
        }
    }
}

impl Vault {
    /// Converts to the JSON that the servers store. The legacy `Policies`, which Nomad no
    /// longer returns, is present only if it is set.
    pub(super) fn canonical(self) -> Value {
        let text = |given: Option<String>, default: &str| given.unwrap_or_else(|| default.into());
        let mode = text(self.change_mode, "restart");
        let signal = if mode == "signal" { "SIGHUP" } else { "" };
        let mut block = json!({
            "Role": self.role,
            "Namespace": text(self.namespace, ""),
            "Cluster": if self.cluster.is_empty() { "default" } else { &self.cluster },
            "Env": self.env.unwrap_or(true),
            "DisableFile": self.disable_file.unwrap_or_default(),
            "ChangeMode": mode,
            "ChangeSignal": text(self.change_signal, signal).to_uppercase(),
            "AllowTokenExpiration": self.allow_token_expiration.unwrap_or_default(),
        });
        if let Some(policies) = self.policies.filter(|policies| !policies.is_empty()) {
            block["Policies"] = policies.into();
        }
        block
    }
}

impl Consul {
    pub(super) fn canonical(self) -> task::Consul {
        let cluster = if self.cluster.is_empty() { "default".to_owned() } else { self.cluster };
        task::Consul { namespace: self.namespace, cluster, partition: self.partition }
    }
}

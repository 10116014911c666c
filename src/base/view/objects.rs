//! Namespaces, services, variables, ACL objects and search results.

use std::collections::BTreeMap;

use serde::Deserialize;
use stead_model::acl::{JobAcl, RoleLink};

/// A namespace.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Namespace {
    pub name: String,
    pub description: String,
    pub quota: String,
    pub capabilities: NamespaceCapabilities,
    pub meta: BTreeMap<String, String>,
}

/// The drivers and network modes that a namespace allows.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NamespaceCapabilities {
    pub enabled_task_drivers: Vec<String>,
    pub disabled_task_drivers: Vec<String>,
    pub enabled_network_modes: Vec<String>,
    pub disabled_network_modes: Vec<String>,
}

/// The name and description of a namespace, node pool or policy.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Described {
    pub name: String,
    pub description: String,
}

/// The services in one namespace.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NamespaceServices {
    pub namespace: String,
    pub services: Vec<ServiceStub>,
}

/// A service in a list.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceStub {
    pub service_name: String,
    pub tags: Vec<String>,
}

/// A service instance with the result of its health checks.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceInstance {
    #[serde(rename = "ID")]
    pub id: String,
    pub service_name: String,
    pub namespace: String,
    #[serde(rename = "NodeID")]
    pub node_id: String,
    pub node_name: String,
    #[serde(rename = "JobID")]
    pub job_id: String,
    #[serde(rename = "AllocID")]
    pub alloc_id: String,
    pub tags: Vec<String>,
    pub address: String,
    pub port: u16,
    /// `success`, `pending` or `failure`. An instance without checks has `success`.
    pub status: String,
}

/// Formats the address of a service instance. Port 0 is left out.
pub fn host_port(host: &str, port: u16) -> String {
    match port {
        0 => host.to_owned(),
        port if host.contains(':') => format!("[{host}]:{port}"),
        port => format!("{host}:{port}"),
    }
}

/// A variable in a list, without its items.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VariableStub {
    pub namespace: String,
    pub path: String,
    pub modify_time: i64,
}

/// An ACL policy. List stubs have no rules.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AclPolicy {
    pub name: String,
    pub description: String,
    pub rules: String,
    #[serde(rename = "JobACL")]
    pub job_acl: JobAcl,
    pub create_index: u64,
    pub modify_index: u64,
}

/// An ACL token. List stubs have no secret.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[expect(missing_debug_implementations, reason = "contains a secret")]
pub struct AclToken {
    #[serde(rename = "AccessorID")]
    pub accessor_id: String,
    #[serde(rename = "SecretID")]
    pub secret_id: String,
    pub name: String,
    #[serde(rename = "Type")]
    pub kind: String,
    pub global: bool,
    pub policies: Vec<String>,
    pub roles: Vec<RoleLink>,
    pub create_time: String,
    pub expiration_time: String,
    pub create_index: u64,
    pub modify_index: u64,
}

/// The result of a prefix search.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SearchResult {
    /// Matching IDs by object type, such as `jobs` or `allocs`.
    pub matches: BTreeMap<String, Vec<String>>,
}

/// The fields of any listed object that prefix resolution needs.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PrefixMatch {
    #[serde(rename = "ID")]
    pub id: String,
    #[serde(rename = "JobID")]
    pub job_id: String,
    pub name: String,
    pub task_group: String,
    pub datacenter: String,
    pub triggered_by: String,
    pub status: String,
    pub client_status: String,
}

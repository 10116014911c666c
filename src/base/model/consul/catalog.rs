//! Nodes, service instances and checks of the catalog. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize};

use crate::Index;
use crate::service::Weights;

/// A node of the catalog.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CatalogNode {
    /// Node ID. Empty for most external nodes.
    #[serde(rename = "ID")]
    pub id: String,
    /// Node name.
    pub node: String,
    /// Advertised IP address.
    pub address: String,
    /// Datacenter of the node.
    pub datacenter: String,
    /// Further addresses by tag, such as `lan` and `wan`.
    #[serde(deserialize_with = "null_as_default")]
    pub tagged_addresses: BTreeMap<String, String>,
    /// Free-form metadata.
    #[serde(deserialize_with = "null_as_default")]
    pub meta: BTreeMap<String, String>,
    /// Raft index at creation.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
}

/// A service instance.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AgentService {
    /// Unique on the node.
    #[serde(rename = "ID")]
    pub id: String,
    /// The service's name.
    pub service: String,
    /// Service tags.
    #[serde(deserialize_with = "null_as_default")]
    pub tags: Vec<String>,
    /// Advertised address. Empty means the node's address.
    pub address: String,
    /// Further addresses by tag.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub tagged_addresses: BTreeMap<String, ServiceAddress>,
    /// Free-form metadata.
    #[serde(deserialize_with = "null_as_default")]
    pub meta: BTreeMap<String, String>,
    /// Advertised port, or 0 for none.
    pub port: u16,
    /// Weights in SRV records.
    #[serde(deserialize_with = "null_as_default")]
    pub weights: Weights,
    /// Whether other clients may change the tags.
    pub enable_tag_override: bool,
    /// Raft index at creation.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
}

/// A tagged address of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceAddress {
    /// IP address or host name.
    pub address: String,
    /// Port number.
    pub port: u16,
}

stead_sys::text_enum! {
    /// Status of a check, from best to worst.
    #[derive(
        Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
    )]
    #[serde(rename_all = "lowercase")]
    pub enum HealthStatus {
        #[default]
        Passing = "passing",
        Warning = "warning",
        Critical = "critical",
        /// Taken out of service by an operator. Consul reports such a check as critical.
        Maintenance = "maintenance",
    }
    /// Returns Consul's name of the status.
    pub fn as_str;
}

/// The latest result of a check of a node or a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct HealthCheck {
    /// Node name.
    pub node: String,
    /// Unique on the node.
    #[serde(rename = "CheckID")]
    pub check_id: String,
    /// Check name.
    pub name: String,
    /// Current status.
    pub status: HealthStatus,
    /// Free-form notes.
    pub notes: String,
    /// Output of the last probe.
    pub output: String,
    /// ID of the service instance, or empty for a check of the node.
    #[serde(rename = "ServiceID")]
    pub service_id: String,
    /// Name of that service.
    pub service_name: String,
    /// Tags of that service.
    #[serde(deserialize_with = "null_as_default")]
    pub service_tags: Vec<String>,
    /// Check type, such as `http` or `ttl`.
    #[serde(rename = "Type")]
    pub kind: String,
    /// Raft index at creation.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
}

/// A service instance with its node, and the checks of both.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceEntry {
    /// The instance's node.
    pub node: CatalogNode,
    /// The instance.
    pub service: AgentService,
    /// Checks of the node and of the instance.
    #[serde(deserialize_with = "null_as_default")]
    pub checks: Vec<HealthCheck>,
}

impl ServiceEntry {
    /// Returns the worst status of the checks.
    pub fn status(&self) -> HealthStatus {
        let status = |check: &HealthCheck| {
            let id = &check.check_id;
            if id == "_node_maintenance" || id.starts_with("_service_maintenance:") {
                HealthStatus::Maintenance
            } else {
                check.status
            }
        };
        self.checks.iter().map(status).max().unwrap_or_default()
    }

    /// Returns the address of the instance, or else of its node.
    pub fn address(&self) -> &str {
        if self.service.address.is_empty() { &self.node.address } else { &self.service.address }
    }
}

/// A node with its service instances.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeServices {
    /// The node.
    pub node: CatalogNode,
    /// Its instances, by ID.
    #[serde(deserialize_with = "null_as_default")]
    pub services: BTreeMap<String, AgentService>,
}

fn null_as_default<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn entry_has_the_worst_status_of_its_checks() {
        let status = |checks| {
            let entry = json!({ "Service": { "Tags": null, "Meta": null }, "Checks": checks });
            serde_json::from_value::<ServiceEntry>(entry).unwrap().status()
        };
        assert_eq!(status(json!(null)), HealthStatus::Passing);
        let mixed = json!([{ "Status": "warning" }, { "Status": "passing" }]);
        assert_eq!(status(mixed), HealthStatus::Warning);
        let drained = json!([{ "CheckID": "_node_maintenance", "Status": "critical" }]);
        assert_eq!(status(drained), HealthStatus::Maintenance);
    }
}

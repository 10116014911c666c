//! The parts of a task's service that only Consul's catalog has.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::ServiceAddress;
use crate::CheckStatus;
use crate::service::Weights;

/// Node attribute with the port of the node's Consul-compatible listener. Absent without one.
pub const API_PORT_ATTRIBUTE: &str = "stead.consul.api_port";

/// Interpolated fields of a service whose provider is `consul`, as its node reports them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceDetails {
    /// `meta`, or `canary_meta` while the allocation is a canary.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub meta: BTreeMap<String, String>,
    /// Further addresses by tag. Port 0 stands for the service's port.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub tagged_addresses: BTreeMap<String, ServiceAddress>,
    /// The `weights` block.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub weights: Option<Weights>,
    /// The job's `enable_tag_override`.
    pub enable_tag_override: bool,
    /// The checks, in the order of the job.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub checks: Vec<CheckDetails>,
}

/// Status of one check. The output stays on the node, because it may change with every probe.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CheckDetails {
    /// Unique in the cluster.
    #[serde(rename = "ID")]
    pub id: String,
    /// Check name.
    pub name: String,
    /// `tcp`, `http`, `script` or `grpc`.
    #[serde(rename = "Type")]
    pub kind: String,
    /// Free-form notes.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub notes: String,
    /// Current status.
    pub status: CheckStatus,
}

impl ServiceAddress {
    /// Parses `host` or `host:port`. Without a port, the port is 0.
    pub fn parse(text: &str) -> Self {
        let split = text.rsplit_once(':').and_then(|(host, port)| {
            let bracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
            let host = bracketed.or_else(|| (!host.contains(':')).then_some(host))?;
            Some((host, port.parse().ok()?))
        });
        let (address, port) = split.unwrap_or((text, 0));
        Self { address: address.to_owned(), port }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_is_optional() {
        for (text, address, port) in [
            ("10.0.0.1", "10.0.0.1", 0),
            ("db.example:5432", "db.example", 5432),
            ("fd00::1:80", "fd00::1:80", 0),
            ("[fd00::1]:80", "fd00::1", 80),
        ] {
            assert_eq!(
                ServiceAddress::parse(text),
                ServiceAddress { address: address.into(), port }
            );
        }
    }
}

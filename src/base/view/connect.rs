//! The status and the intentions of Connect. The agent also encodes these types.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

/// The response of `GET /v1/connect/status`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ConnectStatus {
    /// The host part of all identities. Empty until a sidecar has run.
    pub trust_domain: String,
    /// The root certificate as PEM, or empty.
    pub root_certificate: String,
    /// The sidecars and gateways, sorted by namespace and name.
    pub services: Vec<ConnectService>,
    /// The nodes that run one of them. Empty if the caller may not read nodes.
    pub nodes: Vec<ConnectNode>,
}

/// A service with a sidecar, or an ingress gateway.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ConnectService {
    /// Namespace of the job.
    pub namespace: String,
    /// Name of the service.
    pub name: String,
    /// ID of a job that defines it.
    #[serde(rename = "JobID")]
    pub job_id: String,
    /// `sidecar` or `gateway`.
    pub kind: String,
    /// Number of registered instances.
    pub instances: usize,
    /// Number of instances that get connections.
    pub healthy: usize,
    /// The services that it connects to.
    pub upstreams: Vec<ConnectUpstream>,
}

/// The connections from one service to another.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ConnectUpstream {
    /// `NAMESPACE/SERVICE`.
    pub destination: String,
    /// `ready`, `denied`, `unavailable` or `missing`.
    pub status: String,
    /// The cause and the fix, unless it is ready.
    pub explanation: String,
}

/// The Connect proxy of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ConnectNode {
    /// ID of the node.
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// Name of the node.
    pub node_name: String,
    /// `running`, `stopped` or `unknown`.
    pub status: String,
    /// Process ID of the proxy, or 0.
    #[serde(rename = "PID")]
    pub pid: u32,
    /// Number of open connections.
    pub connections: u64,
    /// Number of connections that an intention denied since the proxy started.
    pub denied: u64,
    /// Errors of the proxy, or the reason why the node did not respond.
    pub problems: Vec<String>,
}

/// An intention, as listed and as written.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ConnectIntention {
    /// `SERVICE`, `NAMESPACE/SERVICE`, `NAMESPACE/*` or `*`.
    pub source: String,
    /// In the same form.
    pub destination: String,
    /// `allow` or `deny`.
    pub action: String,
    /// From 1 to 9. The highest that matches decides. Ignored in a request.
    pub precedence: u8,
    /// Only in the response to a write.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The response of `GET /v1/connect/intentions` with a source and a destination.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ConnectVerdict {
    /// Whether the source may connect.
    pub allowed: bool,
    /// The intention that decides, if any matches.
    pub intention: Option<ConnectIntention>,
}

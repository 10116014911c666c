//! The result of checking a submitted job against the nodes that it may use. `agent` runs the
//! checks, and `v1::job_preflight` queries the nodes.

use std::net::Ipv4Addr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use stead_model::Node;

/// Reasons why a valid job will not work.
#[derive(Debug, Clone, Default)]
pub struct Preflight {
    /// Warnings, each with its cause and fix.
    pub warnings: Vec<String>,
    /// Warnings that depend on the nodes' hosts.
    pub host_checks: Vec<HostCheck>,
}

/// A Vault query that a task will make.
#[derive(Debug, Clone)]
pub struct VaultUse {
    /// The query.
    pub query: stead_model::vault::Query,
    /// Whether the path is computed. A placeholder then stands for its unknown part.
    pub is_computed: bool,
    /// Whether the query is made only under a condition.
    pub is_conditional: bool,
}

/// A warning that applies if all of `nodes` lack `resource`.
#[derive(Debug, Clone)]
pub struct HostCheck {
    /// The nodes that the task may run on.
    pub nodes: Vec<Arc<Node>>,
    /// The resource that the task needs.
    pub resource: HostResource,
    /// The warning.
    pub warning: String,
}

/// A resource on a node's host. Servers send a list of them to `PUT /v1/client/preflight`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HostResource {
    /// A bind source of any type.
    Path(String),
    /// A bind source that is meant to be a file or socket. An empty directory, which an earlier
    /// start may have created in its place, does not count.
    File(String),
    /// A device, or a directory of devices.
    Device(String),
    /// An address of the host.
    Address(Ipv4Addr),
}

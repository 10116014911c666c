//! The settings of new servers. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use stead_model::Nanos;

/// The description of a new server.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Template {
    pub server_type: String,
    pub image: String,
    pub location: Option<String>,
    /// Names or IDs, like the next three.
    pub ssh_keys: Vec<String>,
    pub networks: Vec<String>,
    pub firewalls: Vec<String>,
    pub placement_group: Option<String>,
    pub labels: BTreeMap<String, String>,
    pub has_ipv4: bool,
    pub has_ipv6: bool,
    /// The operator's user data, which may hold secrets.
    pub user_data: String,
    /// Settings of the node, or `None` if the operator's user data joins the cluster.
    pub agent: Option<Agent>,
    /// Time for the node to become ready, and lifetime of its join token.
    pub join_timeout: Nanos,
}

stead_sys::redacted_debug!(Template, server_type);

/// The installation of the agent on a new server.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Agent {
    pub datacenter: Option<String>,
    pub node_class: Option<String>,
    pub node_pool: Option<String>,
    /// Replaces the leader's advertised address.
    pub join_address: Option<String>,
    /// `None` if the image or the operator's user data provides the binary.
    pub binary: Option<Binary>,
}

/// The download of the binary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Binary {
    pub url: String,
    /// In lowercase hexadecimal.
    pub sha256: String,
}

//! Blocking queries of the catalog and the key-value store. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{CatalogNode, HealthCheck, KvPair, NodeServices, ServiceEntry};

/// A query and its datacenter.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Request {
    /// The data to read.
    pub query: Query,
    /// `None` selects the local datacenter.
    pub datacenter: Option<String>,
}

impl From<Query> for Request {
    fn from(query: Query) -> Self {
        Self { query, datacenter: None }
    }
}

/// Data that can be watched. The caller filters the result by tag and health.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Query {
    /// The names of all datacenters.
    Datacenters,
    /// All nodes.
    Nodes,
    /// A node with its services, by name or ID. An empty name selects the caller's node.
    Node(String),
    /// All service names, each with the tags of its instances.
    Services,
    /// All instances of a service, whatever their health.
    Service(String),
    /// The checks of all nodes and services.
    Checks,
    /// One key.
    Key(String),
    /// The keys that start with a prefix.
    Tree(String),
}

/// Result of the [`Query`] variant of the same name. Lists are sorted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    Datacenters(Vec<String>),
    Nodes(Vec<CatalogNode>),
    Node(Option<Box<NodeServices>>),
    Services(BTreeMap<String, Vec<String>>),
    Service(Vec<ServiceEntry>),
    Checks(Vec<HealthCheck>),
    Key(Option<KvPair>),
    Tree(Vec<KvPair>),
}

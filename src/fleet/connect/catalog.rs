//! The messages between a node and the leader. Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use stead_model::AllocId;

pub use crate::identity::ServiceId;
use crate::intentions::Intention;

/// Everything in the cluster's state that a node's proxy depends on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Catalog {
    /// The host part of all identities.
    pub trust_domain: String,
    /// The trusted root certificates, as PEM. A change makes the nodes renew their certificates.
    pub roots: Vec<String>,
    /// All services that accept connections, including those without a healthy instance.
    pub services: Vec<Destination>,
    /// All intentions.
    pub intentions: Vec<Intention>,
}

/// A service that accepts connections.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Destination {
    /// Its name.
    pub id: ServiceId,
    /// Its healthy instances.
    pub instances: Vec<Instance>,
}

/// An instance of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instance {
    /// The allocation that provides it.
    pub alloc_id: AllocId,
    /// The published port of its sidecar, or of its native task.
    pub address: SocketAddr,
}

/// A node's request for the certificate of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignRequest {
    /// An allocation of the node.
    pub alloc_id: AllocId,
    /// The interpolated name of one of its services, which need not be registered yet.
    pub service: String,
    /// The certificate signing request, as PEM.
    pub csr: String,
}

/// The response to a [`SignRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignResponse {
    /// The certificate, as PEM.
    pub certificate: String,
    /// Its expiry, in Unix seconds.
    pub not_after: i64,
}

/// A [`Catalog`] with the additions that a node of an earlier release ignores.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Feed {
    #[serde(flatten)]
    pub base: Catalog,
    /// The addresses of the instances without a sidecar.
    #[serde(default)]
    pub native: BTreeSet<SocketAddr>,
}

/// A [`SignResponse`] with the additions that a node of an earlier release ignores.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct FullSignResponse {
    #[serde(flatten)]
    pub base: SignResponse,
    /// The certificate for the same key in Consul's form. A leader of an earlier release has none.
    pub consul_certificate: Option<String>,
}

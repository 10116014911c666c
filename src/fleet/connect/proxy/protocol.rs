//! The control protocol. A connection is a session of requests, each with one reply.
//!
//! The two ends may be of different releases, so every new field needs a default.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use stead_model::AllocId;

use super::AllocStatus;
use crate::catalog::Catalog;
use crate::plan::Listener;

/// Prefix of the names in [`Workload::credentials`] whose certificates have Consul's form.
pub(crate) const CONSUL_PREFIX: &str = "consul:";

/// The certificate of a service and its key, as PEM.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credentials {
    /// The certificate.
    pub certificate: String,
    /// The private key.
    pub key: String,
}

stead_sys::redacted_debug!(Credentials);

/// The configuration of one allocation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Workload {
    /// Namespace of its job.
    pub namespace: String,
    /// Its listeners.
    pub listeners: Vec<Listener>,
    /// The credentials of the listeners' services, by name.
    pub credentials: BTreeMap<String, Credentials>,
    /// The host part of all identities.
    pub trust_domain: String,
    /// The trusted root certificates, as PEM.
    pub roots: Vec<String>,
}

/// A request of the agent. A digest is opaque to the proxy, which reports it in its [`Report`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
    /// Replaces the instances and the intentions.
    Catalog {
        catalog: Catalog,
        digest: u64,
        /// The instances without a sidecar.
        #[serde(default)]
        native: BTreeSet<SocketAddr>,
    },
    /// Serves an allocation, or replaces its configuration. The descriptors are its Unix listeners
    /// in order, and then its network namespace unless that is the proxy's own.
    Put { alloc: AllocId, workload: Workload, digest: u64 },
    /// Closes the listeners of an allocation that another process now serves.
    Release(AllocId),
    /// Closes the listeners of an allocation that has stopped, and soon its connections.
    Remove(AllocId),
    /// Returns the report.
    Report,
    /// Has no reply. The connection closes when the process exits.
    Watch,
    /// Like `Watch`, but the process exits at once.
    Stop,
}

/// The reply to any request.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Reply {
    pub(super) error: Option<String>,
    pub(super) report: Report,
}

/// The state of a process.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Report {
    pub(super) pid: u32,
    /// Identity of the process's binary.
    pub(super) build: String,
    pub(super) catalog: Option<u64>,
    /// The digests of the allocations that have listeners.
    pub(super) served: BTreeMap<AllocId, u64>,
    /// Also has the released allocations.
    pub(super) allocations: BTreeMap<AllocId, AllocStatus>,
}

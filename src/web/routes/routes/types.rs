//! The input and output of [`routes`](super::routes).
//!
//! Pure: no I/O, clock or randomness.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::table::{EntryPoint, HttpRoute, TcpRoute};

/// Name of the route to the web UI. The caller fills in its backend.
pub const UI_ROUTE: &str = "_ui";

/// A service registration, or a `service` block of a job. Services without tags
/// matter only as servers for forward auth.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Source {
    /// Namespace of the job.
    pub namespace: String,
    /// ID of the job.
    pub job: String,
    /// Name of the service.
    pub name: String,
    /// The tags. Those of a `service` block may still contain `${…}`.
    pub tags: Vec<String>,
    /// Raft index at which these tags appeared: the registration's create index, or the job's
    /// modify index. The newest definition of a route wins, and the oldest claim of a new name.
    pub index: u64,
    /// Whether this is a block of a stopped job, which has no routes but keeps its names.
    pub is_stopped: bool,
    /// The registered instance, or `None` for a `service` block.
    pub instance: Option<Instance>,
}

/// One registered instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instance {
    /// The advertised address. The port is 0 if there is none.
    pub address: SocketAddr,
    /// ID of the allocation.
    pub alloc: String,
    /// Whether it gets traffic: its checks pass and it is not draining.
    pub healthy: bool,
}

/// The ownership of a host name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// In lower case. It may start with `*.`.
    pub host: String,
    /// The owner.
    pub namespace: String,
    /// A job of the namespace that uses the name.
    pub job: String,
}

/// Everything that follows from the settings and the tags.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Routes {
    /// The entry points to listen on. Empty if there is no route.
    pub entry_points: Vec<EntryPoint>,
    /// Highest priority first.
    pub http: Vec<HttpRoute>,
    /// Highest priority first.
    pub tcp: Vec<TcpRoute>,
    /// One entry for each route that a tag or setting defines, sorted by name.
    pub info: Vec<RouteInfo>,
    /// Errors and warnings.
    pub problems: Vec<Problem>,
    /// The names that need a certificate, sorted. A name that a listed wildcard of the same
    /// namespace covers through `tls.domains` is left out.
    pub certificates: Vec<WantedName>,
    /// The owners of all names, oldest first. Store them, and pass them to the next call.
    pub claims: Vec<Claim>,
}

/// Description of a route, for status output.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteInfo {
    /// The name in [`Routes::http`] or [`Routes::tcp`]: `NAMESPACE/NAME`, or [`UI_ROUTE`]. Its
    /// companion for plain HTTP, usually a redirect, has the suffix `+http`.
    pub name: String,
    /// Empty for the web UI.
    pub namespace: String,
    /// ID of the job.
    pub job: String,
    /// Name of the service.
    pub service: String,
    /// The rule as text.
    pub rule: String,
    /// The host names in the rule.
    pub hosts: Vec<String>,
    /// URLs that reach an HTTP route. Wildcards and patterns have none.
    pub urls: Vec<String>,
    /// Whether the route uses TLS.
    pub tls: bool,
    /// Whether only private client addresses are served.
    pub private: bool,
    /// Names of the middlewares, including `login`.
    pub middlewares: Vec<String>,
    /// The reason why the route is not served.
    pub error: Option<String>,
}

/// A fault in a service's tags.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Problem {
    /// Namespace of the job.
    pub namespace: String,
    /// ID of the job.
    pub job: String,
    /// Name of the service.
    pub service: String,
    /// The [`RouteInfo::name`] of the affected route, or empty.
    pub route: String,
    /// The cause, the effect and the fix.
    pub message: String,
}

/// A name that needs a certificate.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WantedName {
    /// In lower case. It may start with `*.`, or be an IP address.
    pub name: String,
    /// The owner. Empty for the web UI.
    pub namespace: String,
    /// ID of a job that uses the name.
    pub job: String,
    /// For a wildcard from `tls.domains`: the routes' names that rely on it. They need their own
    /// certificates if no wildcard can be issued.
    pub covers: Vec<String>,
}

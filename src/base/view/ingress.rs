//! The status of the built-in ingress. Unlike the other views, the agent also encodes these types.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::status::CertificateStatus;

/// The response of `GET /v1/ingress/status`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct IngressStatus {
    /// Whether the responding server has the ingress enabled.
    pub enabled: bool,
    /// The routes, sorted by name.
    pub routes: Vec<IngressRoute>,
    /// Faults in tags that belong to no listed route.
    pub problems: Vec<IngressProblem>,
    /// The nodes' proxies. Empty without a route, or if the caller may not read nodes.
    pub nodes: Vec<IngressNode>,
}

/// An [`IngressStatus`] with the remaining fields of its response.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct IngressReport {
    /// The routes and proxies.
    #[serde(flatten)]
    pub status: IngressStatus,
    /// The conditions that a client must meet, such as `with a login`, by the route's name.
    pub restrictions: BTreeMap<String, Vec<String>>,
}

impl IngressReport {
    /// Returns the conditions that a client of `route` must meet.
    pub fn restrictions_of(&self, route: &IngressRoute) -> &[String] {
        self.restrictions.get(&route.name).map(Vec::as_slice).unwrap_or_default()
    }

    /// Describes the clients that reach the service of `route`.
    pub fn reach(&self, route: &IngressRoute) -> String {
        let restrictions = self.restrictions_of(route);
        let clients = match (route.private, restrictions.is_empty()) {
            (false, true) => return "everyone".to_owned(),
            (true, true) => return "private networks".to_owned(),
            (false, false) => "only clients",
            (true, false) => "private networks,",
        };
        format!("{clients} {}", restrictions.join(" and "))
    }
}

impl IngressStatus {
    /// Returns the route of the web UI, if it has a host name.
    pub fn ui_route(&self) -> Option<&IngressRoute> {
        self.routes.iter().find(|route| route.namespace.is_empty())
    }

    /// Returns the URL of that route, without a path.
    pub fn ui_origin(&self) -> Option<&str> {
        let url = self.ui_route()?.urls.iter().find(|url| url.starts_with("https://"))?;
        Some(url.trim_end_matches('/'))
    }

    /// Returns the URLs of a job's routes, without duplicates.
    pub fn urls_of(&self, namespace: &str, job: &str) -> Vec<&str> {
        let is_own = |route: &&IngressRoute| route.namespace == namespace && route.job_id == job;
        let mut urls: Vec<&str> = Vec::new();
        for url in self.routes.iter().filter(is_own).flat_map(|route| &route.urls) {
            if !urls.contains(&url.as_str()) {
                urls.push(url);
            }
        }
        urls
    }
}

/// A route with its backends and certificates.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct IngressRoute {
    /// Unique in the cluster.
    pub name: String,
    /// Namespace of the job. Empty for the web UI's route.
    pub namespace: String,
    /// ID of the job.
    #[serde(rename = "JobID")]
    pub job_id: String,
    /// Name of the service.
    pub service: String,
    /// `https`, `http`, `tls` or `tcp`.
    pub protocol: String,
    /// The rule, in Traefik's syntax.
    pub rule: String,
    /// The host names in the rule.
    pub hosts: Vec<String>,
    /// URLs that reach the route. Empty if its tags are refused.
    #[serde(rename = "URLs")]
    pub urls: Vec<String>,
    /// Names of the entry points.
    pub entry_points: Vec<String>,
    /// Whether only private client addresses are served.
    pub private: bool,
    /// Names of the middlewares.
    pub middlewares: Vec<String>,
    /// [`Self::READY`], [`Self::SLEEPING`], [`Self::PENDING`], [`Self::UNAVAILABLE`] or
    /// [`Self::FAILED`].
    pub status: String,
    /// The reason why the route is not ready.
    pub explanation: String,
    /// The fix, if the explanation does not include it.
    pub hint: String,
    /// Faults that do not keep the route from being served.
    pub warnings: Vec<String>,
    /// The registered instances, healthy or not.
    pub backends: Vec<IngressBackend>,
    /// One entry for each host name that needs a certificate.
    pub certificates: Vec<IngressCertificate>,
    /// Responses or TCP connections on all nodes, since their proxies started.
    pub requests: u64,
    /// Responses with a 5xx status.
    pub server_errors: u64,
    /// Requests in progress, and open WebSocket and TCP connections.
    pub open: u64,
}

impl IngressRoute {
    /// The route serves requests.
    pub const READY: &str = "ready";
    /// The route serves requests, and the next one wakes its instances.
    pub const SLEEPING: &str = "sleeping";
    /// The route waits for its certificate or for a proxy.
    pub const PENDING: &str = "pending";
    /// The route has no healthy instance, and answers 503.
    pub const UNAVAILABLE: &str = "unavailable";
    /// The route needs a fix by the operator.
    pub const FAILED: &str = "failed";

    /// Returns whether the route serves requests.
    pub fn is_ready(&self) -> bool {
        self.status == Self::READY || self.status == Self::SLEEPING
    }

    /// Returns the URLs, or else the rule.
    pub fn address(&self) -> String {
        if self.urls.is_empty() { self.rule.clone() } else { self.urls.join(", ") }
    }

    /// Returns the healthy and the registered instances, as in `1/2`.
    pub fn backend_summary(&self) -> String {
        if self.namespace.is_empty() {
            return "web UI".to_owned();
        }
        let healthy = self.backends.iter().filter(|backend| backend.healthy).count();
        format!("{healthy}/{}", self.backends.len())
    }

    /// Returns the first certificate that is not valid, or else the first.
    pub fn worst_certificate(&self) -> Option<&IngressCertificate> {
        let invalid = self
            .certificates
            .iter()
            .find(|certificate| certificate.status() != CertificateStatus::Valid);
        invalid.or_else(|| self.certificates.first())
    }
}

/// An instance behind a route.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct IngressBackend {
    /// ID of the allocation.
    #[serde(rename = "AllocID")]
    pub alloc_id: String,
    /// Name of its node.
    pub node_name: String,
    /// The registered address and port.
    pub address: String,
    /// Whether it gets traffic.
    pub healthy: bool,
    /// The reason why it gets no traffic, or none from other nodes.
    pub note: String,
}

/// The certificate that is served for a host name. Times are Unix seconds, or 0 for none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct IngressCertificate {
    /// The host name.
    pub name: String,
    /// `pending`, `failed`, `valid`, `expiring` or `expired`.
    pub status: String,
    /// `acme`, `local`, `own`, or empty without a certificate.
    pub source: String,
    /// The issuer's common name.
    pub issuer: String,
    /// The serial number in hexadecimal.
    pub serial: String,
    /// The expiry.
    pub not_after: i64,
    /// The planned renewal.
    pub renew_at: i64,
    /// The next order after a failure.
    pub retry_at: i64,
    /// The last failure.
    pub explanation: String,
    /// Its fix.
    pub hint: String,
}

/// A fault in the tags of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct IngressProblem {
    /// Namespace of the job.
    pub namespace: String,
    /// ID of the job.
    #[serde(rename = "JobID")]
    pub job_id: String,
    /// Name of the service.
    pub service: String,
    /// The cause, the effect and the fix.
    pub message: String,
}

/// The proxy of one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct IngressNode {
    /// ID of the node.
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// Name of the node.
    pub node_name: String,
    /// `running`, `idle`, `disabled`, `failed`, or `unknown` if the node did not respond.
    pub status: String,
    /// The reason for `failed` or `unknown`.
    pub explanation: String,
    /// The entry points that routes need.
    pub entry_points: Vec<IngressEntryPoint>,
}

/// An entry point on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct IngressEntryPoint {
    /// Its name.
    pub name: String,
    /// The address and port.
    pub address: String,
    /// Whether the proxy listens on it.
    pub listening: bool,
    /// The reason why it does not.
    pub explanation: String,
}

/// The relation between a host name's records and the addresses of the nodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DnsState {
    /// Every record has the address of a node.
    Here,
    /// A record has another address, which may be that of a router or a load balancer.
    Elsewhere,
    /// The name has no A or AAAA record.
    Missing,
    /// The name is not in the public DNS, and was not looked up.
    Local,
    /// No DNS server responded.
    #[default]
    Unknown,
}

/// The response of `GET /v1/ingress/dns`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DnsCheck {
    /// The result.
    pub state: DnsState,
    /// The name's addresses. For [`DnsState::Elsewhere`], only those of no node.
    pub addresses: Vec<String>,
    /// The known public addresses of the nodes.
    pub expected: Vec<String>,
}

/// The response of `GET /v1/ingress/addresses`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct IngressAddresses {
    /// The names and floating IPs that follow a healthy node.
    pub addresses: Vec<IngressAddress>,
    /// With `check=true`, in a cluster: the host names of routes that none of them covers.
    pub fixed_names: Vec<String>,
}

/// A DNS name or floating IP that the leader keeps on a healthy node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct IngressAddress {
    /// The name or the IP address.
    pub name: String,
    /// `dns` or `floating-ip`.
    pub kind: String,
    /// Name of the node that it last pointed to.
    pub node_name: String,
    /// [`IngressRoute::READY`], [`IngressRoute::PENDING`] or [`IngressRoute::FAILED`].
    pub status: String,
    /// The reason why it is not ready, or else a warning.
    pub explanation: String,
    /// Names of the other healthy nodes that can take it.
    pub spares: Vec<String>,
    /// Time of the last move in Unix seconds, or 0.
    pub moved_at: i64,
}

//! The complete configuration of a proxy process.
//!
//! A proxy outlives its agent, so the JSON form is read by other releases: give every new field a
//! default, and never add one whose absence would weaken access control.
//!
//! Pure: no I/O, clock or randomness.

use std::fmt;
use std::net::SocketAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::middleware::Middleware;
use crate::rule::Rule;

/// Everything that one node serves. Each table replaces the previous one.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Table {
    /// The addresses to listen on.
    pub entry_points: Vec<EntryPoint>,
    /// HTTP routes, highest priority first.
    pub http: Vec<HttpRoute>,
    /// TCP routes, highest priority first.
    pub tcp: Vec<TcpRoute>,
    /// Certificates. For a name that several cover, an exact match wins, and then the first.
    pub certificates: Vec<KeyPair>,
    /// Pending ACME challenges, which are answered before any route or redirect.
    pub challenges: Vec<Challenge>,
    /// The access log, if it is enabled.
    pub access_log: Option<AccessLog>,
}

/// Settings of the access log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessLog {
    /// The size at which the file is rotated.
    pub max_bytes: u64,
}

/// A listening address. It accepts both TLS and plain connections, told apart by the first byte.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct EntryPoint {
    /// The name that routes refer to.
    pub name: String,
    /// `[::]` stands for all addresses of both families.
    pub address: SocketAddr,
    /// Whether only private client addresses are served.
    #[serde(default)]
    pub private: bool,
    /// Peers whose forwarding headers are kept.
    #[serde(default)]
    pub trusted_proxies: Vec<IpNet>,
}

/// A rule for HTTP requests, and the handling of those that match.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct HttpRoute {
    /// Unique in the table and stable across tables. It labels logs, metrics and rate limits.
    pub name: String,
    /// Names of the entry points that serve the route.
    pub entry_points: Vec<String>,
    /// Whether the route matches only TLS connections, or only plain ones.
    pub tls: bool,
    /// The requests that match.
    pub rule: Rule,
    /// Applied in order. A redirect to HTTPS and a private route are middlewares too.
    #[serde(default)]
    pub middlewares: Vec<Middleware>,
    /// The destination.
    pub service: Service,
}

/// A rule for TCP connections.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TcpRoute {
    /// Unique in the table and stable across tables.
    pub name: String,
    /// Names of the entry points that serve the route.
    pub entry_points: Vec<String>,
    /// The treatment of TLS.
    pub tls: TcpTls,
    /// The connections that match, by server name and client address.
    pub rule: Rule,
    /// Lists of ranges; the client must be in each of them.
    #[serde(default)]
    pub allow_lists: Vec<Vec<IpNet>>,
    /// The healthy instances.
    pub backends: Vec<Backend>,
}

/// The TLS mode of a TCP route.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TcpTls {
    /// The route matches connections that no TLS route takes, and reads nothing.
    None,
    /// The proxy decrypts the connection.
    Terminate,
    /// The proxy reads only the server name.
    Passthrough,
}

/// The instances behind an HTTP route.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Service {
    /// The healthy instances. Without any, the route answers 503.
    pub backends: Vec<Backend>,
    /// The protocol of the instances.
    pub protocol: Protocol,
    /// Whether `Host` is replaced with the instance's address.
    pub rewrite_host: bool,
    /// Name of the cookie that keeps a client on one instance.
    pub sticky_cookie: Option<String>,
    /// Whether a connection is reused only briefly, because the backend is a proxy that picks a
    /// healthy instance for each connection.
    pub reconnects: bool,
}

/// The protocol that the proxy speaks to an instance.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Protocol {
    /// HTTP/1.1, but HTTP/2 without TLS for gRPC requests.
    #[default]
    Http,
    /// HTTP/2 without TLS.
    H2c,
    /// TLS. The instance's certificate is not verified, because it is dialled by address.
    Https,
}

/// One instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backend {
    /// The listening address.
    pub address: SocketAddr,
    /// ID of its allocation, or empty.
    #[serde(default)]
    pub alloc: String,
}

/// A certificate with its key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyPair {
    /// The names that it covers, in lower case. A name may start with `*.`.
    pub names: Vec<String>,
    /// The certificate and its issuers, as PEM.
    pub chain: String,
    /// The private key, as PEM.
    pub key: String,
}

impl fmt::Debug for KeyPair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyPair").field("names", &self.names).finish_non_exhaustive()
    }
}

/// The response to a pending ACME challenge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Challenge {
    /// HTTP-01.
    Http {
        /// The last segment of the path below `/.well-known/acme-challenge/`.
        token: String,
        /// The body of the response.
        response: String,
    },
    /// TLS-ALPN-01: the certificate for a client that offers only `acme-tls/1`.
    TlsAlpn(KeyPair),
}

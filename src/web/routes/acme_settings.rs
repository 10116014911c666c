//! The `ingress.acme` block of the agent configuration. Only the leader's block has an effect.
//!
//! Pure: no I/O, clock or randomness.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Directory of Let's Encrypt.
pub const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";
/// Directory of Let's Encrypt's staging environment, whose certificates browsers do not trust.
pub const LETS_ENCRYPT_STAGING: &str = "https://acme-staging-v02.api.letsencrypt.org/directory";
/// Domains that are reserved, or that ICANN has decided never to delegate, and Consul's.
const PRIVATE_DOMAINS: [&str; 13] = [
    "consul",
    "corp",
    "example",
    "home",
    "home.arpa",
    "internal",
    "invalid",
    "lan",
    "local",
    "localdomain",
    "localhost",
    "mail",
    "test",
];

/// Settings of automatic HTTPS. The default contacts no CA.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AcmeSettings {
    /// URL of the CA's directory. Without one, all certificates come from the local CA.
    pub directory: Option<String>,
    /// Contact address of the account.
    pub email: Option<String>,
    /// PEM file with further roots for the TLS connections to the CA and the DNS providers.
    pub ca_file: Option<PathBuf>,
    /// Credentials for a CA that requires external account binding.
    pub external_account: Option<ExternalAccount>,
    /// Name of the certificate profile. The default is the CA's.
    pub profile: Option<String>,
    /// The challenges that may be used, in order of preference.
    pub challenges: Vec<ChallengeKind>,
    /// Recursive DNS servers for the checks before an order. Empty selects the host's.
    pub resolvers: Vec<SocketAddr>,
    /// Further domains whose names get certificates from the local CA.
    pub local_domains: Vec<String>,
    /// The zones in which DNS-01 records can be created.
    pub zones: Vec<Zone>,
}

impl AcmeSettings {
    /// Returns the most specific zone that contains `name`.
    pub fn zone_of(&self, name: &str) -> Option<&Zone> {
        let zones = self.zones.iter().filter(|zone| is_within(name, &zone.name));
        zones.max_by_key(|zone| zone.name.len())
    }

    /// Returns whether the certificate for `name` comes from the local CA.
    pub fn is_local(&self, name: &str) -> bool {
        let configured = self.local_domains.iter().map(String::as_str);
        self.directory.is_none()
            || name.parse::<IpAddr>().is_ok()
            || !name.trim_start_matches("*.").contains('.')
            || PRIVATE_DOMAINS.into_iter().chain(configured).any(|domain| is_within(name, domain))
    }

    /// Returns whether the CA is expected to validate `name` on port 80.
    pub fn needs_http_challenge(&self, name: &str) -> bool {
        let uses = |kind| self.challenges.contains(&kind);
        let has_provider = uses(ChallengeKind::Dns) && self.zone_of(name).is_some();
        uses(ChallengeKind::Http) && !has_provider && !self.is_local(name)
    }
}

/// Returns whether `name` is `domain` or a name below it.
pub fn is_within(name: &str, domain: &str) -> bool {
    name.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

/// A way to prove control of a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChallengeKind {
    /// A TXT record.
    Dns,
    /// A response on port 80.
    Http,
    /// A certificate on port 443.
    TlsAlpn,
}

impl ChallengeKind {
    /// All kinds, in the default order of preference.
    pub const ALL: [Self; 3] = [Self::Dns, Self::Http, Self::TlsAlpn];

    /// Returns the name that ACME uses.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Dns => "dns-01",
            Self::Http => "http-01",
            Self::TlsAlpn => "tls-alpn-01",
        }
    }
}

/// A credential. Its `Debug` form hides the value.
#[derive(Clone, PartialEq, Eq)]
pub enum Secret {
    /// The value itself.
    Text(String),
    /// A file that holds the value, and is read at each use.
    File(PathBuf),
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(_) => f.write_str("<redacted>"),
            Self::File(path) => write!(f, "<file {}>", path.display()),
        }
    }
}

/// Credentials for external account binding.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExternalAccount {
    /// The key identifier.
    pub key_id: String,
    /// The MAC key, in Base64.
    pub hmac_key: Secret,
}

/// A DNS zone, and the means to change it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Zone {
    /// The zone's name at its provider or a name below it, in lower case and without a final dot.
    pub name: String,
    /// The service that hosts the zone.
    pub provider: Provider,
    /// Whether the names directly below the zone share one wildcard certificate.
    pub wildcard: bool,
    /// The namespaces whose names may be validated through the zone. Empty allows all.
    pub namespaces: Vec<String>,
    /// Longest wait for a new record to appear on the zone's name servers.
    pub propagation_timeout: Duration,
}

impl Zone {
    /// Returns whether `namespace` may use the zone. The agent's own names, with `None`, always may.
    pub fn allows(&self, namespace: Option<&str>) -> bool {
        let is_listed = |namespace| self.namespaces.iter().any(|allowed| allowed == namespace);
        self.namespaces.is_empty() || namespace.is_none_or(is_listed)
    }
}

/// A service that creates and removes TXT records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Provider {
    /// Cloudflare's API, version 4.
    Cloudflare(Api),
    /// The zones of Hetzner's Cloud API.
    Hetzner(Api),
    /// Dynamic updates, signed with TSIG.
    Rfc2136(Tsig),
    /// A program and its first arguments.
    Script(Vec<String>),
}

/// Access to a provider's HTTP API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Api {
    /// Base URL, without a final slash.
    pub endpoint: String,
    /// Bearer token.
    pub token: Secret,
}

/// Access to a name server that accepts dynamic updates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tsig {
    /// The primary server, as `host:port`.
    pub server: String,
    /// Name of the key, unless [`Self::sha1_key_name`] returns one.
    pub key_name: String,
    /// The key's algorithm.
    pub algorithm: TsigAlgorithm,
    /// The key, in Base64.
    pub secret: Secret,
}

/// The hash function of a TSIG key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TsigAlgorithm {
    /// `hmac-sha256`.
    Sha256,
    /// `hmac-sha384`.
    Sha384,
    /// `hmac-sha512`.
    Sha512,
}

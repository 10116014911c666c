//! Settings of the agent's `consul` block. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use stead_model::task::WorkloadIdentity;
use stead_sys::http_client::ApiTls;

/// Default port of Consul's HTTP API.
pub const HTTP_PORT: u16 = 8500;
/// Default port of Consul's DNS server.
pub const DNS_PORT: u16 = 8600;

/// The `consul` block.
#[derive(Debug, Clone, PartialEq)]
pub struct ConsulConfig {
    /// Connection to a real Consul agent. `None` selects the built-in catalog and KV store.
    pub connection: Option<Connection>,
    /// Port of the Consul-compatible HTTP listener, if it is enabled.
    pub builtin_api: Option<u16>,
    /// Port of the Consul-compatible DNS listener, if it is enabled.
    pub builtin_dns: Option<u16>,
    /// Services of the agent itself.
    pub advertise: Advertise,
    /// Login of services with their workload identity.
    pub service_login: Login,
    /// Login of tasks with their workload identity.
    pub task_login: Login,
    /// Whether the templates of a task without an identity use the agent's token, or else none.
    pub templates_use_agent_token: bool,
}

impl Default for ConsulConfig {
    fn default() -> Self {
        let login = || Login { auth_method: "nomad-workloads".to_owned(), identity: None };
        Self {
            connection: None,
            builtin_api: None,
            builtin_dns: None,
            advertise: Advertise::default(),
            service_login: login(),
            task_login: login(),
            templates_use_agent_token: false,
        }
    }
}

/// Exchange of a workload identity for a Consul token.
#[derive(Debug, Clone, PartialEq)]
pub struct Login {
    /// Name of Consul's JWT auth method.
    pub auth_method: String,
    /// Identity of the workloads that define none. Only the servers read it.
    pub identity: Option<WorkloadIdentity>,
}

/// Services under which the agent registers itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Advertise {
    /// Whether the agent registers them in a real Consul.
    pub is_enabled: bool,
    /// Whether their checks probe the advertised address instead of the bind address.
    pub checks_use_advertise: bool,
    /// Service name of a server.
    pub server_service_name: String,
    /// Service name of a client.
    pub client_service_name: String,
    /// Name of the check of a server's HTTP API.
    pub server_http_check_name: String,
    /// Name of the check of a server's RPC port.
    pub server_rpc_check_name: String,
    /// Name of the check of a client's HTTP API.
    pub client_http_check_name: String,
    /// Additional tags.
    pub tags: Vec<String>,
}

impl Default for Advertise {
    fn default() -> Self {
        Self {
            is_enabled: true,
            checks_use_advertise: false,
            server_service_name: "nomad".to_owned(),
            client_service_name: "nomad-client".to_owned(),
            server_http_check_name: "Nomad Server HTTP Check".to_owned(),
            server_rpc_check_name: "Nomad Server RPC Check".to_owned(),
            client_http_check_name: "Nomad Client HTTP Check".to_owned(),
            tags: Vec::new(),
        }
    }
}

/// Address and credentials of a Consul agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Connection {
    /// `host:port`, an `http://` or `https://` URL, or `unix://` and the path of a socket.
    pub address: String,
    /// ACL token. Empty for none.
    pub token: Secret,
    /// `user[:password]` for HTTP basic authentication. Empty for none.
    pub auth: Secret,
    /// Whether HTTPS is used even if the address does not start with `https://`.
    pub ssl: bool,
    /// PEM file with the CA of the agent's certificate.
    pub ca_file: Option<PathBuf>,
    /// Client certificate and verification of the agent's certificate.
    pub tls: ApiTls,
    /// Timeout of a request, in addition to the wait time of a blocking query.
    pub timeout: Duration,
    /// Wait time of a blocking query, if it is not the default of five minutes.
    pub wait: Option<Duration>,
    /// Age up to which a follower may answer a read. `None` sends all reads to the leader.
    pub max_stale: Option<Duration>,
}

impl Connection {
    /// Returns the connection to `address` with the settings of Consul's variables in `env`, such
    /// as `CONSUL_HTTP_TOKEN` and `CONSUL_CACERT`.
    pub fn new(address: &str, env: &BTreeMap<String, String>) -> Self {
        let text = |name: &str| env.get(name).filter(|value| !value.is_empty()).cloned();
        let path = |name: &str| text(name).map(PathBuf::from);
        let is_one_of = |name: &str, values: [&str; 3]| {
            text(name).is_some_and(|value| values.contains(&value.to_lowercase().as_str()))
        };
        Self {
            address: address.to_owned(),
            token: text("CONSUL_HTTP_TOKEN").unwrap_or_default().into(),
            auth: text("CONSUL_HTTP_AUTH").unwrap_or_default().into(),
            ssl: is_one_of("CONSUL_HTTP_SSL", ["true", "t", "1"]),
            ca_file: path("CONSUL_CACERT"),
            tls: ApiTls {
                cert_file: path("CONSUL_CLIENT_CERT"),
                key_file: path("CONSUL_CLIENT_KEY"),
                server_name: text("CONSUL_TLS_SERVER_NAME"),
                skips_verify: is_one_of("CONSUL_HTTP_SSL_VERIFY", ["false", "f", "0"]),
            },
            timeout: Duration::from_secs(5),
            wait: None,
            max_stale: None,
        }
    }
}

/// A token or password. The `Debug` output hides it.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Secret(String);

impl Secret {
    /// Returns the secret text.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl From<String> for Secret {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_empty() { "\"\"" } else { "<redacted>" })
    }
}

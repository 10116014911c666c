//! Builds the API client from the global flags and their environment variables.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Once;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use stead_cluster::pki::ca::token_ca_hash;
use stead_config::admin_socket;
use stead_remote::Destination;
use stead_remote::destination::SCHEME as SSH_SCHEME;

use super::client::tls::TlsConfig;
use super::client::{Client, ClientConfig};
use super::exit::Failure;
use super::output;

/// Global flags that select the agent. Each falls back to a `STEAD_…` or `NOMAD_…` environment
/// variable.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Agent")]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(super) struct Connection {
    // The help is an attribute because rustdoc requires angle brackets around URLs in doc comments.
    #[arg(
        long,
        global = true,
        value_name = "ADDR",
        help = "Agent address: http://host:port, https://host:port, ssh://[user@]host[:port] or \
         unix:///path [env: STEAD_ADDR] \
         [default: the local agent's Unix socket, else http://127.0.0.1:4646]"
    )]
    address: Option<String>,
    /// Region to send the request to [env: `STEAD_REGION`] [default: the agent's region]
    #[arg(long, global = true)]
    region: Option<String>,
    /// Namespace to operate in; `*` lists across all namespaces [env: `STEAD_NAMESPACE`]
    #[arg(long, global = true)]
    namespace: Option<String>,
    /// Secret ID of an ACL token [env: `STEAD_TOKEN`]
    #[arg(long, global = true)]
    token: Option<String>,
    /// PEM file of the CA that signed the agent's certificate [env: `STEAD_CACERT`]
    #[arg(long, global = true, value_name = "FILE")]
    ca_cert: Option<PathBuf>,
    /// PEM file of the client certificate, for mutual TLS [env: `STEAD_CLIENT_CERT`]
    #[arg(long, global = true, value_name = "FILE")]
    client_cert: Option<PathBuf>,
    /// PEM file of the client certificate's private key [env: `STEAD_CLIENT_KEY`]
    #[arg(long, global = true, value_name = "FILE")]
    client_key: Option<PathBuf>,
    /// Name to verify in the agent's certificate [env: `STEAD_TLS_SERVER_NAME`] [default: the host
    /// of the address]
    #[arg(long, global = true, value_name = "NAME")]
    tls_server_name: Option<String>,
    /// Do not verify the agent's certificate (insecure) [env: `STEAD_SKIP_VERIFY`]
    #[arg(long, global = true, alias = "insecure")]
    tls_skip_verify: bool,
    /// Disable colored output [env: `STEAD_CLI_NO_COLOR`, `NO_COLOR`]
    #[arg(long, global = true)]
    pub(super) no_color: bool,
    /// Use colors even if stdout is not a terminal [env: `STEAD_CLI_FORCE_COLOR`]
    #[arg(long, global = true)]
    pub(super) force_color: bool,
}

/// Spellings of the default agent address.
const DEFAULT_ADDRESSES: [&str; 2] = ["http://127.0.0.1:4646", "http://localhost:4646"];

/// Returns the first non-empty value of `STEAD_<name>` and `NOMAD_<name>`.
pub(super) fn env(name: &str) -> Option<String> {
    own_env(name).or_else(|| variable(&format!("NOMAD_{name}")))
}

fn own_env(name: &str) -> Option<String> {
    variable(&format!("STEAD_{name}"))
}

/// Returns an environment variable unless it is empty, without the byte order mark and the CR that
/// a shell keeps when it reads the value from a Windows file.
pub(super) fn variable(name: &str) -> Option<String> {
    let value = std::env::var(name).ok()?;
    let value = value.trim_start_matches(stead_sys::text::BOM).trim_end_matches('\r');
    (!value.is_empty()).then(|| value.to_owned())
}

/// Returns the address of this host's agent: its admin socket, if the caller can open that.
pub(super) fn local_address() -> String {
    admin_socket::admin_address().unwrap_or_else(|| DEFAULT_ADDRESSES[0].to_owned())
}

impl Connection {
    /// Returns the host of an `ssh://` address.
    pub(super) fn ssh_host(&self) -> Result<Option<Destination>, Failure> {
        let address = self.address.clone().or_else(|| env("ADDR"));
        let Some(address) = address.filter(|it| it.starts_with(SSH_SCHEME)) else {
            return Ok(None);
        };
        let host = address.parse::<Destination>();
        host.map(Some)
            .map_err(|cause| Failure::new(format!("invalid address `{address}`: {cause}")))
    }

    /// Refuses `command`, which changes this host, while the address selects another one.
    pub(super) fn require_local(&self, command: &str) -> Result<(), Failure> {
        let Some(host) = self.ssh_host()? else { return Ok(()) };
        let text =
            format!("`stead {command}` changes this computer, but the address selects {host}");
        Err(Failure::new(text).hint("run it on that host, or unset STEAD_ADDR"))
    }

    /// Warns if `secret` is about to be sent over the network without TLS.
    pub(super) fn warn_if_unencrypted(&self, context: &str) {
        let address = self.client().config().address.clone();
        if !is_private(&address) {
            output::note(format!(
                "warning: {context} is sent to {address} unencrypted\n\
                 hint: run this command on the agent's host, or use HTTPS or an ssh:// address"
            ));
        }
    }

    /// Returns the namespace from the flag or the environment. It may be `*`.
    pub(super) fn namespace(&self) -> Option<String> {
        self.namespace.clone().or_else(|| env("NAMESPACE"))
    }

    /// Returns these flags with another namespace.
    pub(super) fn in_namespace(&self, namespace: &str) -> Self {
        Self { namespace: Some(namespace.to_owned()), ..self.clone() }
    }

    /// Returns these flags with another region. An empty name selects the agent's.
    pub(super) fn in_region(&self, region: &str) -> Self {
        Self { region: Some(region.to_owned()), ..self.clone() }
    }

    /// Moves the value of `-token` out of these flags if it is a join token, as `setup` takes it.
    pub(super) fn take_join_token(&mut self) -> Option<String> {
        const JOIN_TOKEN_CHARS: usize = 98;
        self.token
            .take_if(|token| token.len() == JOIN_TOKEN_CHARS && token_ca_hash(token).is_some())
    }

    /// Returns these flags with another token, which is not sent if it is empty. The agent stays
    /// the same, although the default address depends on whether there is a token.
    pub(super) fn with_token(&self, token: String) -> Self {
        let address = Some(self.client().config().address.clone());
        Self { address, token: Some(token), ..self.clone() }
    }

    /// Returns the region from the flag or the environment.
    pub(super) fn region(&self) -> Option<String> {
        self.region.clone().or_else(|| env("REGION"))
    }

    /// Builds the API client.
    pub(super) fn client(&self) -> Client {
        self.client_with(env)
    }

    /// Builds the client for the destination of an import. It ignores the `NOMAD_…` variables, which
    /// select the source, and has no default namespace.
    pub(super) fn destination(&self) -> Client {
        self.in_namespace("").client_with(own_env)
    }

    fn client_with(&self, env: fn(&str) -> Option<String>) -> Client {
        let pick = |flag: &Option<String>, name: &str| {
            flag.clone().or_else(|| env(name)).unwrap_or_default()
        };
        let has_no_token = self.token.is_none() && env("TOKEN").is_none();
        let mut address = pick(&self.address, "ADDR");
        if address.is_empty() {
            address = local_address();
        } else if has_no_token && DEFAULT_ADDRESSES.contains(&address.trim_end_matches('/')) {
            // Nomad users often export the default address. Prefer the admin socket of the agent on
            // that port, where the agent's user needs no token.
            address = admin_socket::default_port_admin_address().unwrap_or(address);
        }
        Client::new(ClientConfig {
            address,
            token: pick(&self.token, "TOKEN"),
            region: pick(&self.region, "REGION"),
            namespace: pick(&self.namespace, "NAMESPACE"),
            tls: self.tls(env),
            when_stale: Some(warn_stale),
            when_troubled: Some(warn_unhealthy),
        })
        .with_header("Authorization", basic_auth(env("HTTP_AUTH")))
    }

    fn tls(&self, env: fn(&str) -> Option<String>) -> TlsConfig {
        let file = |flag: &Option<PathBuf>, name: &str| {
            flag.clone().or_else(|| env(name).map(PathBuf::from))
        };
        let is_set = |text: String| matches!(text.as_str(), "1" | "true");
        TlsConfig {
            ca_cert: file(&self.ca_cert, "CACERT"),
            client: file(&self.client_cert, "CLIENT_CERT")
                .zip(file(&self.client_key, "CLIENT_KEY")),
            server_name: self
                .tls_server_name
                .clone()
                .or_else(|| env("TLS_SERVER_NAME"))
                .unwrap_or_default(),
            skip_verify: self.tls_skip_verify || env("SKIP_VERIFY").is_some_and(is_set),
        }
    }

    /// Whether output may use colors.
    pub(super) fn colors(&self) -> bool {
        let off = self.no_color
            || env("CLI_NO_COLOR").is_some()
            || std::env::var_os("NO_COLOR").is_some();
        let on = self.force_color || env("CLI_FORCE_COLOR").is_some();
        on || (!off && output::is_terminal())
    }
}

/// Prints a server's health warning, once per process.
fn warn_unhealthy(problem: &str) {
    static WARNED: Once = Once::new();
    WARNED.call_once(|| output::note(format!("warning: {problem}")));
}

/// Warns, once per process, that the output comes from a stale read.
fn warn_stale(message: &str) {
    static WARNED: Once = Once::new();
    WARNED.call_once(|| {
        let message = message.trim();
        output::note(format!(
            "{message}\nwarning: showing this server's last known state, which may be stale"
        ));
    });
}

/// Returns the HTTP Basic `Authorization` value for `user:password`, for a proxy in front of the
/// agent.
pub(super) fn basic_auth(user: Option<String>) -> String {
    user.map(|user| format!("Basic {}", STANDARD.encode(user))).unwrap_or_default()
}

/// Whether traffic to `address` is encrypted or stays on this host.
pub(super) fn is_private(address: &str) -> bool {
    if ["unix://", "https://", SSH_SCHEME].iter().any(|scheme| address.starts_with(scheme)) {
        return true;
    }
    let uri = address.parse::<http::Uri>();
    let host = uri.as_ref().ok().and_then(http::Uri::host).unwrap_or_default();
    let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host == "localhost" || ip.is_ok_and(|ip| ip.to_canonical().is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_http_is_private_only_on_loopback() {
        for address in [
            "unix:///run/stead.sock",
            "http://127.0.0.1:4646",
            "http://[::1]:4646",
            "http://localhost",
        ] {
            assert!(is_private(address), "{address}");
        }
        for address in
            ["http://10.0.0.5:4646", "http://localhost.example.org", "http://[fd00::1]:4646", "x"]
        {
            assert!(!is_private(address), "{address}");
        }
    }
}

//! ◇ Which agent a command talks to, from flags and environment.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Once;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use clap::Args;
use http::Method;
use serde_json::Value;
use stead_sys::error::chain;

use super::exit::Failure;
use super::output;
use crate::agent;
use crate::cli::client::tls::TlsConfig;
use crate::cli::client::{Client, ClientConfig, ClientError};

/// Flags of every command that talks to an agent. Each also comes from `STEAD_…` or `NOMAD_…` in the environment.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Agent")]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of its own")]
pub(super) struct Connection {
    // As an attribute: in a doc comment an address has to stand in angle brackets.
    #[arg(
        long,
        global = true,
        value_name = "ADDR",
        help = "Address of the agent: http://host:port or unix:///path [default: the socket of the agent that you run here, else http://127.0.0.1:4646]"
    )]
    address: Option<String>,
    /// Region of the servers to forward to
    #[arg(long, global = true)]
    region: Option<String>,
    /// Namespace to work in
    #[arg(long, global = true)]
    namespace: Option<String>,
    /// Secret of an ACL token
    #[arg(long, global = true)]
    token: Option<String>,
    /// Certificate of the authority that an agent with https has
    #[arg(long, global = true, value_name = "FILE")]
    ca_cert: Option<PathBuf>,
    /// Certificate to show to an agent that asks for one
    #[arg(long, global = true, value_name = "FILE")]
    client_cert: Option<PathBuf>,
    /// Its key
    #[arg(long, global = true, value_name = "FILE")]
    client_key: Option<PathBuf>,
    /// Name in the agent's certificate, where that is not of its address
    #[arg(long, global = true, value_name = "NAME")]
    tls_server_name: Option<String>,
    /// Believe any certificate
    #[arg(long, global = true, alias = "insecure")]
    tls_skip_verify: bool,
    /// Print without colours
    #[arg(long, global = true)]
    pub(super) no_color: bool,
    /// Print with colours also when stdout is not a terminal
    #[arg(long, global = true)]
    pub(super) force_color: bool,
}

/// Where an agent listens unless it is told otherwise.
const USUAL: [&str; 2] = ["http://127.0.0.1:4646", "http://localhost:4646"];

/// A setting from the environment: ours first, then Nomad's.
pub(super) fn env(name: &str) -> Option<String> {
    let said = |prefix| std::env::var(format!("{prefix}{name}")).ok();
    ["STEAD_", "NOMAD_"].into_iter().filter_map(said).find(|value| !value.is_empty())
}

impl Connection {
    /// Says so when others on the way to the agent could read what is sent.
    pub(super) fn warn_of_open_way(&self, what: &str) {
        let address = self.client().config().address.clone();
        if !is_private(&address) {
            output::note(format!(
                "warning: {what} goes to {address} unencrypted; run this on the agent's own machine, or through `ssh -L`"
            ));
        }
    }

    /// The namespace that was asked for, `*` included.
    pub(super) fn namespace(&self) -> Option<String> {
        self.namespace.clone().or_else(|| env("NAMESPACE"))
    }

    /// The region that was asked for.
    pub(super) fn region(&self) -> Option<String> {
        self.region.clone().or_else(|| env("REGION"))
    }

    /// A client of the agent.
    pub(super) fn client(&self) -> Client {
        let pick = |flag: &Option<String>, name: &str| {
            flag.clone().or_else(|| env(name)).unwrap_or_default()
        };
        let is_nobody = self.token.is_none() && env("TOKEN").is_none();
        let mut address = pick(&self.address, "ADDR");
        if address.is_empty() {
            address = agent::root_address().unwrap_or_else(|| USUAL[0].to_owned());
        } else if is_nobody && USUAL.contains(&address.trim_end_matches('/')) {
            // Nomad's people have it in their environment. Who runs the agent is known on its socket without a token.
            address = agent::usual_port_address().unwrap_or(address);
        }
        Client::new(ClientConfig {
            address,
            token: pick(&self.token, "TOKEN"),
            region: pick(&self.region, "REGION"),
            namespace: pick(&self.namespace, "NAMESPACE"),
            tls: self.tls(),
            when_stale: Some(tell_stale),
            when_troubled: Some(tell_trouble),
        })
        .with_header("Authorization", basic(env("HTTP_AUTH")))
    }

    fn tls(&self) -> TlsConfig {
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

    /// Whether text may be coloured.
    pub(super) fn colors(&self) -> bool {
        let off = self.no_color
            || env("CLI_NO_COLOR").is_some()
            || std::env::var_os("NO_COLOR").is_some();
        let on = self.force_color || env("CLI_FORCE_COLOR").is_some();
        on || (!off && output::is_terminal())
    }
}

/// Says once what is wrong with the server that was asked.
fn tell_trouble(trouble: &str) {
    static TOLD: Once = Once::new();
    TOLD.call_once(|| output::note(format!("warning: {trouble}")));
}

/// Says once that what is shown may be old.
fn tell_stale(why: &str) {
    static TOLD: Once = Once::new();
    TOLD.call_once(|| {
        let why = why.trim();
        output::note(format!("{why}\nMeanwhile this is what the server that was asked knew last"));
    });
}

/// What a proxy before the agent wants to know, from `user:password`.
fn basic(user: Option<String>) -> String {
    user.map(|user| format!("Basic {}", STANDARD.encode(user))).unwrap_or_default()
}

/// Whether nobody else can read what is sent to this address: it does not leave the machine.
fn is_private(address: &str) -> bool {
    if address.starts_with("unix://") || address.starts_with("https://") {
        return true;
    }
    let uri = address.parse::<http::Uri>();
    let host = uri.as_ref().ok().and_then(http::Uri::host).unwrap_or_default();
    let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host == "localhost" || ip.is_ok_and(|ip| ip.to_canonical().is_loopback())
}

/// Sends JSON and reads the answer, null when there is none. `what` was attempted.
pub(super) async fn put(
    client: &Client,
    path: &str,
    query: &[(&str, &str)],
    body: &Value,
    what: &str,
) -> Result<Value, Failure> {
    let body = Bytes::from(body.to_string());
    let answer = client.send(Method::PUT, path, query, Some(body)).await.map_err(failed(what))?;
    if answer.body.is_empty() { Ok(Value::Null) } else { answer.json().map_err(failed(what)) }
}

/// Says what was attempted when a request failed, and what to do when no agent was reached.
pub(super) fn failed(what: &str) -> impl Fn(ClientError) -> Failure + '_ {
    move |error| {
        let failure = Failure::of(what, &error);
        match error {
            ClientError::Connect { source, .. } => failure.hint(way_out(&chain(&*source))),
            ClientError::Status { reason: Some(reason), .. } => failure.hint(reason),
            ClientError::Read { .. } => {
                failure.hint("who was asked went away, or the right to hear more has ended")
            }
            ClientError::Address { .. } | ClientError::Status { .. } => failure,
        }
    }
}

/// What to do about a connection that was not made, or answered nothing that is understood.
fn way_out(why: &str) -> &'static str {
    if why.contains("Permission denied") {
        "its socket is for whoever runs the agent; others show a token: -address http://127.0.0.1:4646 -token …"
    } else if why.contains("certificate expired") {
        "the agent's certificate has ended: a new one in its place is used at once (`stead tls cert create`)"
    } else if why.contains("UnknownIssuer") {
        "name the authority that made the agent's certificate with -ca-cert"
    } else if why.contains("invalid HTTP version") || why.contains("connection closed before") {
        "does it speak HTTPS? then name it as https://… with -address"
    } else if why.contains("403 Forbidden") {
        "the token does not allow it: commands in tasks need `alloc-exec` in the namespace, and `alloc-node-exec` where the task sees the host"
    } else {
        "is an agent running there? start one with `stead agent`, or name another with -address"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_stays_on_the_machine_is_private() {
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

//! Client of a real Consul agent's HTTP API. It sends each request once; the caller retries.

pub mod agent;
mod read;
mod sync;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use reqwest::header::HeaderValue;
use reqwest::{Method, RequestBuilder, StatusCode, Url};
use serde::de::DeserializeOwned;
use stead_model::Index;
use stead_sys::error::{self, ErrorKind};
use stead_sys::http_client::{ClientBuildError, HttpClientConfig};
use tokio::sync::OnceCell;

use crate::config::{Connection, Secret};

/// Maximum size of a response.
const MAX_RESPONSE_BYTES: usize = 64 << 20;
/// Maximum length of Consul's message in an error.
const MAX_MESSAGE_CHARS: usize = 300;

/// Failure of a request to Consul.
#[derive(Debug, thiserror::Error)]
#[expect(clippy::error_impl_error, reason = "the only error of the crate's client")]
pub enum Error {
    /// The configured address cannot be parsed. It is not quoted, because it may hold a password.
    #[error("invalid Consul address: expected host:port, an http(s):// URL or unix:///path")]
    Address,
    /// A name or key cannot be part of a URL, or the token cannot be part of a header.
    #[error("invalid {0}")]
    Input(String),
    /// A certificate or key cannot be loaded.
    #[error("failed to set up TLS for Consul")]
    Tls(#[source] ClientBuildError),
    /// The request failed, or the response was cut off.
    #[error("failed to reach Consul: {0}")]
    Unreachable(String),
    /// The response has an error status.
    #[error("Consul responded with status {status}: {message}")]
    Status {
        /// HTTP status.
        status: u16,
        /// Start of the body.
        message: String,
    },
    /// The body is too long, or is not what Consul sends.
    #[error("invalid response from Consul: {0}")]
    Response(String),
}

impl Error {
    fn says(&self, text: &str) -> bool {
        matches!(self, Self::Status { message, .. } if message.contains(text))
    }

    /// Returns whether the token has expired or was deleted.
    pub fn is_unknown_token(&self) -> bool {
        self.says("ACL not found")
    }

    /// Returns whether a login failed because Consul has no ACLs.
    pub fn is_acl_disabled(&self) -> bool {
        self.says("ACL support disabled")
    }

    /// Returns the class of the error.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Input(_) | Self::Status { status: 400, .. } => ErrorKind::Invalid,
            Self::Status { status: 401 | 403, .. } => ErrorKind::Denied,
            Self::Status { status: 404, .. } => ErrorKind::NotFound,
            Self::Status { .. } if self.says("No path to datacenter") => ErrorKind::NotFound,
            // Older versions report a denied write as an internal error.
            Self::Status { .. } if self.says("Permission denied") => ErrorKind::Denied,
            Self::Status { status: 429, .. } => ErrorKind::Busy,
            Self::Address
            | Self::Tls(_)
            | Self::Unreachable(_)
            | Self::Status { .. }
            | Self::Response(_) => ErrorKind::Unavailable,
        }
    }
}

/// Client of one Consul agent. Cheap to clone; clones share connections.
#[derive(Debug, Clone)]
pub struct Client {
    shared: Arc<Shared>,
    token: Secret,
}

#[derive(Debug)]
struct Shared {
    connection: Connection,
    /// Built by the first request, or by a later one if a certificate file was missing.
    http: OnceCell<reqwest::Client>,
}

/// A successful response.
struct Reply {
    /// `X-Consul-Index`, at least 1.
    index: Index,
    /// `None` if the status is 404 and the response has an index, as for a missing key.
    body: Option<Vec<u8>>,
}

impl Reply {
    /// Parses the body. A missing body and `null` yield the default.
    fn json<T: DeserializeOwned + Default>(&self) -> Result<T, Error> {
        let Some(body) = &self.body else { return Ok(T::default()) };
        // The message of a serde error may quote a value.
        let invalid = |error: serde_json::Error| {
            Error::Response(format!("unexpected JSON at column {}", error.column()))
        };
        Ok(stead_sys::json::from_slice::<Option<T>>(body).map_err(invalid)?.unwrap_or_default())
    }
}

impl Connection {
    /// Returns the URL of the agent, and its socket if it has no TCP address.
    fn endpoint(&self) -> Result<(Url, Option<PathBuf>), Error> {
        let (scheme, host) = self.address.split_once("://").unwrap_or(("http", &self.address));
        let (host, socket) = match scheme {
            "unix" => ("localhost", Some(PathBuf::from(host))),
            "http" | "https" => (host, None),
            _ => return Err(Error::Address),
        };
        let scheme = if self.ssl || scheme == "https" { "https" } else { "http" };
        let url = Url::parse(&format!("{scheme}://{host}")).map_err(|_| Error::Address)?;
        let has_credentials = !url.username().is_empty() || url.password().is_some();
        if has_credentials { Err(Error::Address) } else { Ok((url, socket)) }
    }

    /// Checks the syntax of the address.
    pub fn validate(&self) -> Result<(), Error> {
        self.endpoint().map(drop)
    }
}

impl Client {
    /// Creates a client. It connects and loads certificates on first use.
    pub fn new(connection: Connection) -> Self {
        let token = connection.token.clone();
        Self { shared: Arc::new(Shared { connection, http: OnceCell::new() }), token }
    }

    /// Returns a client of the same agent that authenticates with `token`.
    #[must_use]
    pub fn with_token(&self, token: Secret) -> Self {
        Self { shared: Arc::clone(&self.shared), token }
    }

    /// Returns the configured address.
    pub fn address(&self) -> &str {
        &self.shared.connection.address
    }

    /// Returns the token that this client authenticates with.
    pub fn token(&self) -> &Secret {
        &self.token
    }

    /// Describes why the agent's own request failed with `error`, and the fix.
    pub fn explain(&self, error: &Error) -> (String, &'static str) {
        let hint = match error {
            _ if error.kind() == ErrorKind::Denied => {
                "set `consul.token` to a token with the rules `agent:read`, `node:read` and \
                 `service:write`"
            }
            Error::Tls(_) => "check `ca_file`, `cert_file` and `key_file` in the `consul` block",
            Error::Status { status: 500.., .. } => "check Consul's servers",
            _ => {
                "start Consul, or remove `address` from the agent's `consul` block to use the \
                 built-in catalog and keys"
            }
        };
        (format!("Consul at {} is unavailable: {}", self.address(), error::chain(error)), hint)
    }

    async fn build(&self, url: &Url, socket: Option<PathBuf>) -> Result<reqwest::Client, Error> {
        let connection = &self.shared.connection;
        // The agent is on this host or its network, and a proxy would see the token.
        let config = HttpClientConfig {
            ca_certificates: connection.ca_file.iter().cloned().collect(),
            proxy: Some(String::new()),
            no_proxy: None,
        };
        let tls = (url.scheme() == "https").then_some(&connection.tls);
        let mut builder = config.api_client(tls).await.map_err(Error::Tls)?;
        if let Some(socket) = socket {
            builder = builder.unix_socket(socket);
        }
        let built = builder.connect_timeout(connection.timeout).build();
        built.map_err(|error| Error::Tls(ClientBuildError::Client(error)))
    }

    /// Prepares a request for `path` below `/v1`, which Consul may delay for `wait`.
    async fn request(
        &self,
        method: Method,
        path: &[&str],
        query: &[(&str, String)],
        wait: Duration,
    ) -> Result<RequestBuilder, Error> {
        let connection = &self.shared.connection;
        let (mut url, socket) = connection.endpoint()?;
        let http = self.shared.http.get_or_try_init(|| self.build(&url, socket)).await?;
        append_path(&mut url, path)?;
        if !query.is_empty() {
            url.query_pairs_mut().extend_pairs(query);
        }
        let mut request = http.request(method, url).timeout(connection.timeout + wait);
        if !self.token.expose().is_empty() {
            let token = HeaderValue::from_str(self.token.expose().trim());
            let mut token = token.map_err(|_| Error::Input("Consul token".to_owned()))?;
            token.set_sensitive(true);
            request = request.header("X-Consul-Token", token);
        }
        Ok(match connection.auth.expose() {
            "" => request,
            auth => {
                let (user, password) = auth.split_once(':').unwrap_or((auth, ""));
                request.basic_auth(user, Some(password))
            }
        })
    }

    /// Reads `path` below `/v1` without blocking.
    pub async fn get<T: DeserializeOwned + Default>(&self, path: &[&str]) -> Result<T, Error> {
        send(self.request(Method::GET, path, &[], Duration::ZERO).await?).await?.json()
    }
}

/// Appends `/v1` and `segments` to `url`. Rejects a segment that would lead to another endpoint.
fn append_path(url: &mut Url, segments: &[&str]) -> Result<(), Error> {
    let is_unsafe = |segment: &&&str| {
        segment.split('/').any(|part| matches!(part, "." | ".."))
            || segment.contains(char::is_control)
    };
    if let Some(segment) = segments.iter().find(is_unsafe) {
        return Err(Error::Input(format!("path segment `{}`", segment.escape_debug())));
    }
    let mut path = url.path_segments_mut().map_err(|()| Error::Address)?;
    path.pop_if_empty().push("v1").extend(segments);
    Ok(())
}

async fn send(request: RequestBuilder) -> Result<Reply, Error> {
    let failed = |error: reqwest::Error| {
        let chain = error::chain(&error.without_url());
        // The outer causes only say that a request was being sent.
        let outer = ["error sending request: ", "client error (Connect): "];
        let cause = outer.iter().fold(chain.as_str(), |rest, text| rest.trim_start_matches(*text));
        Error::Unreachable(cause.to_owned())
    };
    let mut response = request.send().await.map_err(failed)?;
    let index = response.headers().get("X-Consul-Index");
    let index = index.and_then(|index| index.to_str().ok()?.parse::<Index>().ok());
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(failed)? {
        if body.len() + chunk.len() > MAX_RESPONSE_BYTES {
            return Err(Error::Response(format!("longer than {} MiB", MAX_RESPONSE_BYTES >> 20)));
        }
        body.extend_from_slice(&chunk);
    }
    let status = response.status();
    let body = if status.is_success() {
        Some(body)
    } else if status == StatusCode::NOT_FOUND && index.is_some() {
        None
    } else {
        let text = String::from_utf8_lossy(&body);
        let message = text.trim().chars().filter(|c| !c.is_control()).take(MAX_MESSAGE_CHARS);
        return Err(Error::Status { status: status.as_u16(), message: message.collect() });
    };
    Ok(Reply { index: index.unwrap_or_default().max(1), body })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn url(address: &str, path: &[&str]) -> Option<String> {
        let (mut url, _) = Connection::new(address, &BTreeMap::new()).endpoint().ok()?;
        append_path(&mut url, path).ok()?;
        Some(url.into())
    }

    #[test]
    fn address_has_the_forms_of_consuls_client() {
        for (address, expected) in [
            ("127.0.0.1:8500", Some("http://127.0.0.1:8500/v1/kv")),
            ("https://consul.test/base/", Some("https://consul.test/base/v1/kv")),
            ("[::1]:8500", Some("http://[::1]:8500/v1/kv")),
            ("unix:///run/consul.sock", Some("http://localhost/v1/kv")),
            ("ftp://consul.test", None),
            ("http://user:password@consul.test", None),
            ("", None),
        ] {
            assert_eq!(url(address, &["kv"]).as_deref(), expected, "{address}");
        }
    }

    #[test]
    fn key_cannot_leave_its_endpoint() {
        let escaped = url("consul.test", &["kv", "a b?c#d", "%2e%2e", ""]);
        assert_eq!(escaped.unwrap(), "http://consul.test/v1/kv/a%20b%3Fc%23d/%252e%252e/");
        for segment in ["..", ".", ".\t.", "a/../b"] {
            assert_eq!(url("consul.test", &["kv", segment]), None, "{segment}");
        }
    }

    #[test]
    fn debug_output_hides_credentials() {
        let env = ["CONSUL_HTTP_TOKEN", "CONSUL_HTTP_AUTH"].map(|it| (it.into(), "s3cret".into()));
        let client = Client::new(Connection::new("consul.test", &env.into()));
        assert_eq!(client.token().expose(), "s3cret");
        assert!(!format!("{client:?}").contains("s3cret"));
    }
}

//! HTTP client that the CLI uses to call an agent's API.
//!
//! Each request opens its own connection: a command sends few requests, and a blocking query must
//! not delay another request. Connection errors use the same wording as Nomad's CLI.

mod job_path;
pub mod tls;
mod transport;

use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt as _;
use http::{HeaderMap, HeaderName, Method, Request, StatusCode, Uri};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use stead_model::reason::Refusal;
use stead_remote::destination::SCHEME as SSH_SCHEME;
use stead_remote::{Destination, tunnel};
use stead_sys::error::ErrorKind;
use stead_sys::tasks::{CancellationToken, TaskSet};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite;
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;

use self::tls::TlsConfig;

/// Agent address, credentials and request defaults.
#[derive(Clone, Default)]
pub struct ClientConfig {
    /// `http://host:port`, `https://host:port`, `ssh://[user@]host[:port]` or `unix:///path`.
    pub address: String,
    /// ACL token, sent as `X-Nomad-Token` unless empty.
    pub token: String,
    /// Sent as `region`. Empty selects the agent's region.
    pub region: String,
    /// Sent as `namespace` unless the query has one. Empty selects the default namespace.
    pub namespace: String,
    /// Used for `https` addresses only.
    pub tls: TlsConfig,
    /// Called with the server's error when a read is retried as a stale read because there is no
    /// leader. If `None`, such a read fails.
    pub when_stale: Option<fn(&str)>,
    /// Called with the health warning (`X-Stead-Trouble`) of a server that still served the
    /// request.
    pub when_troubled: Option<fn(&str)>,
}

stead_sys::redacted_debug!(ClientConfig, address);

/// Failure of an API request.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// The configured address is malformed.
    #[error(
        "invalid address `{address}`: expected http://host:port, https://host:port, \
         ssh://[user@]host[:port] or unix:///path"
    )]
    Address {
        /// The configured address.
        address: String,
    },
    /// Connecting to the agent or sending the request failed.
    #[error("{method} \"{url}\"")]
    Connect {
        /// HTTP method, capitalized as in Go's errors.
        method: &'static str,
        /// Request URL.
        url: String,
        /// Underlying error.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The agent responded with an error status.
    #[error("Unexpected response code: {status} ({body})")]
    Status {
        /// HTTP status code.
        status: u16,
        /// Response body, without trailing whitespace.
        body: String,
        /// Additional explanation from the `X-Stead-Reason` header.
        reason: Option<String>,
    },
    /// Reading or decoding the response failed.
    #[error("failed to read the response from \"{url}\"")]
    Read {
        /// Request URL.
        url: String,
        /// Underlying error.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
}

impl ClientError {
    /// Classifies the error.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Address { .. } => ErrorKind::Invalid,
            Self::Connect { .. } | Self::Read { .. } => ErrorKind::Unavailable,
            Self::Status { status: 404, .. } => ErrorKind::NotFound,
            Self::Status { status: 403, .. } => ErrorKind::Denied,
            Self::Status { status: 400, .. } => ErrorKind::Invalid,
            Self::Status { .. } => ErrorKind::Internal,
        }
    }
}

/// A successful response with its body buffered.
#[derive(Debug)]
pub struct Response {
    /// `X-Nomad-Index`, or 0 if absent.
    pub index: u64,
    /// `X-Nomad-NextToken`, the pagination token. Empty on the last page.
    pub next_token: String,
    /// Response body.
    pub body: Bytes,
    url: String,
}

impl Response {
    /// Decodes the body as JSON.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, ClientError> {
        stead_sys::json::from_slice(&self.body)
            .map_err(|source| ClientError::Read { url: self.url.clone(), source: source.into() })
    }
}

/// Query parameters, in order.
pub type Query<'a> = [(&'a str, &'a str)];

/// A buffered or streamed request body.
pub type RequestBody = UnsyncBoxBody<Bytes, std::io::Error>;

/// Returns a request body that sends `body` from memory.
pub fn buffered(body: Bytes) -> RequestBody {
    Full::new(body).map_err(|never| match never {}).boxed_unsync()
}

/// Returns a request body that sends each chunk as it becomes available.
pub fn streamed(
    chunks: impl futures::Stream<Item = std::io::Result<Bytes>> + Send + 'static,
) -> RequestBody {
    StreamBody::new(chunks.map_ok(hyper::body::Frame::data)).boxed_unsync()
}

/// A header value that is redacted from `Debug` output.
#[derive(Clone)]
struct Secret(String);

stead_sys::redacted_debug!(Secret = "Secret");

/// API client for one agent.
#[derive(Debug, Clone)]
pub struct Client {
    config: ClientConfig,
    /// Extra headers sent with every request.
    headers: Vec<(String, Secret)>,
    tasks: TaskSet,
}

/// A WebSocket connection to the agent.
pub type Socket = WebSocketStream<Box<dyn Duplex>>;

/// A bidirectional byte stream: TCP, TLS, SSH or a Unix socket.
pub trait Duplex: AsyncRead + AsyncWrite + Unpin + Send + 'static {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send + 'static> Duplex for T {}

impl Client {
    /// Creates a client. No connection is opened until the first request.
    pub fn new(config: ClientConfig) -> Self {
        let tasks = TaskSet::new("api client", &CancellationToken::new());
        Self { config, headers: Vec::new(), tasks }
    }

    /// Adds a header to every request. An empty value is ignored.
    #[must_use]
    pub fn with_header(mut self, name: impl Into<String>, value: String) -> Self {
        let header = (name.into(), Secret(value));
        self.headers.extend(Some(header).filter(|(_, value)| !value.0.is_empty()));
        self
    }

    /// Returns the client's configuration.
    pub fn config(&self) -> &ClientConfig {
        &self.config
    }

    /// Sends a GET request. If the cluster has no leader and `when_stale` is set, retries it as a
    /// stale read.
    pub async fn get(&self, path: &str, query: &Query<'_>) -> Result<Response, ClientError> {
        let result = self.send(Method::GET, path, query, None).await;
        let Err(ClientError::Status { body: message, .. }) = &result else { return result };
        let path_query = path.split_once('?').map_or("", |(_, path_query)| path_query);
        let is_stale = path_query.contains("stale") || query.iter().any(|(key, _)| *key == "stale");
        let is_leaderless = Refusal::of(message) == Some(Refusal::NoLeader) && !is_stale;
        let Some(callback) = self.config.when_stale.filter(|_| is_leaderless) else {
            return result;
        };
        let query = [query, &[("stale", "true")]].concat();
        let stale_response = self.send(Method::GET, path, &query, None).await;
        if stale_response.is_err() {
            return result;
        }
        callback(message);
        stale_response
    }

    /// Reads `path` as JSON without the stale-read fallback. Use this for read-modify-write.
    pub async fn newest_json<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        self.send(Method::GET, path, &[], None).await?.json()
    }

    /// Sends a GET request and decodes the response as JSON.
    pub async fn get_json<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &Query<'_>,
    ) -> Result<T, ClientError> {
        self.get(path, query).await?.json()
    }

    /// Sends a request and buffers the response.
    pub async fn send(
        &self,
        method: Method,
        path: &str,
        query: &Query<'_>,
        body: Option<Bytes>,
    ) -> Result<Response, ClientError> {
        let body = buffered(body.unwrap_or_default());
        let (response, url) = self.request(method, path, query, body).await?;
        let header = |name| response.headers().get(name).and_then(|v| v.to_str().ok());
        let index = header("x-nomad-index").and_then(|v| v.parse().ok()).unwrap_or(0);
        let next_token = header("x-nomad-nexttoken").unwrap_or_default().to_owned();
        let (status, reason) = (response.status(), reason(response.headers()));
        if let (Some(problem), Some(callback)) =
            (header("x-stead-trouble"), self.config.when_troubled)
            && status.is_success()
        {
            callback(problem);
        }
        let body = response
            .into_body()
            .collect()
            .await
            .map_err(|source| ClientError::Read { url: url.clone(), source: source.into() })?
            .to_bytes();
        if !status.is_success() {
            return Err(status_error(status, reason, &body));
        }
        Ok(Response { index, next_token, body, url })
    }

    /// Sends a HEAD request, and returns the response's headers.
    pub(crate) async fn head(
        &self,
        path: &str,
        query: &Query<'_>,
    ) -> Result<HeaderMap, ClientError> {
        let (response, _) = self.request(Method::HEAD, path, query, buffered(Bytes::new())).await?;
        let (head, _) = response.into_parts();
        if !head.status.is_success() {
            return Err(status_error(
                head.status,
                None,
                &format!("HEAD {path}: {}", head.status).into(),
            ));
        }
        Ok(head.headers)
    }

    /// Sends a GET request and streams the response, which may be unbounded.
    pub async fn stream(&self, path: &str, query: &Query<'_>) -> Result<BodyStream, ClientError> {
        self.exchange(Method::GET, path, query, buffered(Bytes::new())).await
    }

    /// Sends a request, streaming both the request body and the response.
    pub async fn exchange(
        &self,
        method: Method,
        path: &str,
        query: &Query<'_>,
        body: RequestBody,
    ) -> Result<BodyStream, ClientError> {
        let (response, url) = self.request(method, path, query, body).await?;
        let has_failed = response.headers().contains_key(stead_api::FAILED);
        let status = if has_failed { StatusCode::BAD_REQUEST } else { response.status() };
        if !status.is_success() {
            let reason = reason(response.headers());
            let body =
                response.into_body().collect().await.map(http_body_util::Collected::to_bytes);
            return Err(status_error(status, reason, &body.unwrap_or_default()));
        }
        Ok(BodyStream { body: response.into_body(), url })
    }

    /// Opens a WebSocket at `path`.
    pub async fn websocket(&self, path: &str, query: &Query<'_>) -> Result<Socket, ClientError> {
        let url = self.url(path, query);
        let failed = |source| ClientError::Connect { method: "Get", url: url.clone(), source };
        let stream = self.connect("Get", &url).await?;
        let host = self.host();
        let mut request = format!("ws://{host}{}", self.target(path, query))
            .into_client_request()
            .map_err(|source| failed(source.into()))?;
        if !self.config.token.is_empty()
            && let Ok(token) = self.config.token.parse()
        {
            request.headers_mut().insert("X-Nomad-Token", token);
        }
        for (name, value) in &self.headers {
            let invalid = || failed(format!("invalid header {name}").into());
            let value = value.0.parse().map_err(|_| invalid())?;
            request.headers_mut().insert(HeaderName::try_from(name).map_err(|_| invalid())?, value);
        }
        match tokio_tungstenite::client_async(request, stream).await {
            Ok((socket, _)) => Ok(socket),
            Err(tungstenite::Error::Http(result)) => {
                let (head, body) = result.into_parts();
                let body = Bytes::from(body.unwrap_or_default());
                Err(status_error(head.status, reason(&head.headers), &body))
            }
            Err(error) => Err(failed(error.into())),
        }
    }

    async fn request(
        &self,
        method: Method,
        path: &str,
        query: &Query<'_>,
        body: RequestBody,
    ) -> Result<(http::Response<Incoming>, String), ClientError> {
        let url = self.url(path, query);
        let verb = verb(&method);
        let failed = |source| ClientError::Connect { method: verb, url: url.clone(), source };
        let stream = self.connect(verb, &url).await?;
        let mut request = Request::builder()
            .method(method)
            .uri(self.target(path, query))
            .header("Host", self.host());
        if !self.config.token.is_empty() {
            request = request.header("X-Nomad-Token", &self.config.token);
        }
        for (name, value) in &self.headers {
            request = request.header(name, value.0.as_bytes());
        }
        let request = request.body(body).map_err(|source| failed(source.into()))?;
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
            .await
            .map_err(|source| failed(source.into()))?;
        self.tasks.spawn("connection", async move {
            // Connection errors also surface when the response is read.
            drop(connection.await);
        });
        let response =
            sender.send_request(request).await.map_err(|source| failed(source.into()))?;
        Ok((response, url))
    }

    /// Returns the host of a valid `ssh://` address.
    pub(crate) fn ssh_host(&self) -> Option<Destination> {
        Some(&self.config.address).filter(|it| it.starts_with(SSH_SCHEME))?.parse().ok()
    }

    pub(crate) async fn connect(
        &self,
        method: &'static str,
        url: &str,
    ) -> Result<Box<dyn Duplex>, ClientError> {
        if let Some(host) = self.ssh_host() {
            let stream = Box::pin(tunnel::connect(&host)).await.map_err(|source| {
                ClientError::Connect { method, url: url.to_owned(), source: Box::new(source) }
            })?;
            return Ok(Box::new(stream));
        }
        if let Some(path) = self.config.address.strip_prefix("unix://") {
            let stream =
                UnixStream::connect(path).await.map_err(|source| ClientError::Connect {
                    method,
                    url: url.to_owned(),
                    source: format!("dial unix {path}: connect: {}", go_error_text(&source)).into(),
                })?;
            return Ok(Box::new(stream));
        }
        let uri: Uri = self.config.address.parse().map_err(|_| self.bad_address())?;
        let (Some(scheme @ ("http" | "https")), Some(host)) = (uri.scheme_str(), uri.host()) else {
            return Err(self.bad_address());
        };
        // Default to the scheme's port rather than 4646, because the agent may be behind a proxy.
        let port = uri.port_u16().unwrap_or(if scheme == "https" { 443 } else { 80 });
        let host = host.trim_matches(['[', ']']);
        let dial = TcpStream::connect((host, port));
        let stream = match tokio::time::timeout(Duration::from_secs(10), dial).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(source)) => {
                let source =
                    format!("dial tcp {host}:{port}: connect: {}", go_error_text(&source)).into();
                return Err(ClientError::Connect { method, url: url.to_owned(), source });
            }
            Err(_) => {
                let source = format!("dial tcp {host}:{port}: i/o timeout").into();
                return Err(ClientError::Connect { method, url: url.to_owned(), source });
            }
        };
        // Nagle's algorithm delays small requests. Failing to disable it only adds latency.
        stream.set_nodelay(true).unwrap_or_default();
        if scheme == "http" {
            return Ok(Box::new(stream));
        }
        let tls_stream = tls::connect(stream, host, &self.config.tls).await;
        let tls_stream = tls_stream.map_err(|error| {
            let source = format!("{host}:{port}: TLS: {error}").into();
            ClientError::Connect { method, url: url.to_owned(), source }
        })?;
        Ok(Box::new(tls_stream))
    }

    fn bad_address(&self) -> ClientError {
        ClientError::Address { address: self.config.address.clone() }
    }

    fn host(&self) -> String {
        let address = &self.config.address;
        match address.strip_prefix("http://").or_else(|| address.strip_prefix("https://")) {
            Some(rest) => rest.trim_end_matches('/').to_owned(),
            None => "localhost".to_owned(),
        }
    }

    fn url(&self, path: &str, query: &Query<'_>) -> String {
        format!("{}{}", self.config.address.trim_end_matches('/'), self.target(path, query))
    }

    /// Returns the request target: `path` and `query`, plus the configured namespace and region
    /// unless already present.
    fn target(&self, path: &str, query: &Query<'_>) -> String {
        let aliased = job_path::with_alias(path);
        let path = aliased.as_deref().unwrap_or(path);
        let mut pairs: Vec<(&str, &str)> = query.to_vec();
        let (_, path_query) = path.split_once('?').unwrap_or((path, ""));
        let is_in_path =
            |key: &str| path_query.split('&').any(|pair| pair.split('=').next() == Some(key));
        let has_param = |pairs: &[(&str, &str)], key: &str| {
            is_in_path(key) || pairs.iter().any(|(k, _)| *k == key)
        };
        for (key, value) in [("namespace", &self.config.namespace), ("region", &self.config.region)]
        {
            if !value.is_empty() && !has_param(&pairs, key) {
                pairs.push((key, value));
            }
        }
        let query: Vec<String> =
            pairs.iter().map(|(key, value)| format!("{}={}", escape(key), escape(value))).collect();
        let separator = if path.contains('?') { '&' } else { '?' };
        if query.is_empty() {
            path.to_owned()
        } else {
            format!("{path}{separator}{}", query.join("&"))
        }
    }
}

/// A streamed response body.
#[derive(Debug)]
pub struct BodyStream {
    body: Incoming,
    url: String,
}

impl BodyStream {
    /// Returns the next chunk, or `None` at the end of the body.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        while let Some(frame) = self.body.frame().await {
            let frame = frame.map_err(|source| ClientError::Read {
                url: self.url.clone(),
                source: source.into(),
            })?;
            if let Ok(data) = frame.into_data() {
                return Ok(Some(data));
            }
        }
        Ok(None)
    }
}

fn reason(headers: &HeaderMap) -> Option<String> {
    headers.get("x-stead-reason")?.to_str().ok().map(str::to_owned)
}

fn status_error(status: StatusCode, reason: Option<String>, body: &Bytes) -> ClientError {
    ClientError::Status {
        reason,
        status: status.as_u16(),
        body: String::from_utf8_lossy(body).trim_end().to_owned(),
    }
}

/// Returns the method as Go's HTTP client spells it in errors.
fn verb(method: &Method) -> &'static str {
    match method.as_str() {
        "GET" => "Get",
        "PUT" => "Put",
        "POST" => "Post",
        "DELETE" => "Delete",
        _ => "Do",
    }
}

/// Formats common OS errors as Go does, without the error number.
fn go_error_text(error: &std::io::Error) -> String {
    match error.kind() {
        std::io::ErrorKind::ConnectionRefused => "connection refused".to_owned(),
        std::io::ErrorKind::NotFound => "no such file or directory".to_owned(),
        std::io::ErrorKind::PermissionDenied => "permission denied".to_owned(),
        _ => error.to_string(),
    }
}

/// Percent-encodes everything except unreserved characters (RFC 3986, section 2.3). This includes
/// `/`, so pass a single path segment or query value.
pub fn escape(text: &str) -> String {
    use std::fmt::Write as _;
    let mut escaped = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            escaped.push(char::from(byte));
        } else {
            // Writing to a String cannot fail.
            write!(escaped, "%{byte:02X}").unwrap_or_default();
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn namespace_in_the_path_is_not_duplicated() {
        let config = ClientConfig { namespace: "prod".to_owned(), ..ClientConfig::default() };
        let client = Client::new(config);
        let target = |path: &str| client.target(path, &[("filter", "a b")]);
        assert_eq!(target("/v1/jobs"), "/v1/jobs?filter=a%20b&namespace=prod");
        assert_eq!(target("/v1/jobs?prefix=a"), "/v1/jobs?prefix=a&filter=a%20b&namespace=prod");
        assert_eq!(target("/v1/jobs?namespace=x"), "/v1/jobs?namespace=x&filter=a%20b");
    }
}

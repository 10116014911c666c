//! Requests to Vault's HTTP API.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use reqwest::header::{CONTENT_TYPE, HeaderValue, LOCATION};
use reqwest::{Method, StatusCode, Url};
use serde::Deserialize;
use serde_json::Value;
use stead_model::vault::clean_path;
use stead_sys::error;
use stead_sys::http_client::{ClientBuildError, HttpClientConfig};
use stead_sys::tasks::blocking;
use tokio::sync::OnceCell;

use crate::{Connection, Error, Token};

/// Time limit of a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of a response.
const MAX_RESPONSE_BYTES: usize = 8 << 20;
/// Maximum length of Vault's message in an error.
const MAX_MESSAGE_CHARS: usize = 300;

/// Client of one Vault server. Cheap to clone; clones share connections.
#[derive(Debug, Clone)]
pub struct Client {
    shared: Arc<Shared>,
    token: Token,
    namespace: String,
}

#[derive(Debug)]
struct Shared {
    connection: Connection,
    /// Built by the first request, or by a later one if a certificate file was missing.
    http: OnceCell<reqwest::Client>,
}

/// State of a Vault server.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Health {
    /// Whether the server has been initialized.
    pub initialized: bool,
    /// Whether the server is sealed.
    pub sealed: bool,
    /// Version, such as `2.0.1`.
    pub version: String,
    /// Name of the cluster. Empty while it is sealed.
    pub cluster_name: String,
    /// ID of the cluster. Empty while it is sealed.
    pub cluster_id: String,
}

impl Health {
    /// Returns the reason why the server cannot serve secrets, if any.
    pub fn problem(&self) -> Option<&'static str> {
        if self.initialized {
            self.sealed.then_some("Vault is sealed")
        } else {
            Some("Vault is not initialized")
        }
    }
}

impl Client {
    /// Creates a client without a token. It connects and loads certificates on first use.
    pub fn new(connection: Connection) -> Self {
        let namespace = connection.namespace.clone();
        let shared = Arc::new(Shared { connection, http: OnceCell::new() });
        Self { shared, token: Token::default(), namespace }
    }

    /// Returns a client of the same server that authenticates with `token`.
    #[must_use]
    pub fn with_token(&self, token: Token) -> Self {
        Self { token, ..self.clone() }
    }

    /// Returns a client of the same server for another Vault namespace.
    #[must_use]
    pub fn in_namespace(&self, namespace: &str) -> Self {
        Self { namespace: namespace.to_owned(), ..self.clone() }
    }

    /// Returns the configured address.
    pub fn address(&self) -> &str {
        &self.shared.connection.address
    }

    /// Returns the Vault namespace, or an empty string for the root namespace.
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// Returns the server's state. Needs no token.
    pub async fn health(&self) -> Result<Health, Error> {
        let root = self.in_namespace("");
        let body = root.get("sys/seal-status", &BTreeMap::new()).await?;
        let health = body.and_then(|body| stead_sys::json::from_value::<Health>(body).ok());
        let health = health.filter(|health| !health.version.is_empty() || health.sealed);
        health.ok_or_else(|| Error::Response("the seal status is missing".to_owned()))
    }

    /// Reads `path` below `/v1`, and returns the whole body. `None` if nothing exists there.
    pub(crate) async fn get(
        &self,
        path: &str,
        parameters: &BTreeMap<String, String>,
    ) -> Result<Option<Value>, Error> {
        match self.send(Method::GET, path, parameters, None).await {
            Err(Error::Status { status: 404, .. }) => Ok(None),
            result => result,
        }
    }

    /// Returns the sorted names below `path`. Those of folders end with `/`.
    pub(crate) async fn list(&self, path: &str) -> Result<Vec<String>, Error> {
        let parameters = [("list".to_owned(), "true".to_owned())].into();
        let body = self.get(path, &parameters).await?.unwrap_or_default();
        let mut names = view::<Listing>(body).unwrap_or_default().data.keys;
        names.sort();
        Ok(names)
    }

    /// Writes to `path` below `/v1`, and returns the whole body of the response, if it has one.
    pub(crate) async fn put(&self, path: &str, body: &Value) -> Result<Option<Value>, Error> {
        self.send(Method::PUT, path, &BTreeMap::new(), Some(body)).await
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        parameters: &BTreeMap<String, String>,
        body: Option<&Value>,
    ) -> Result<Option<Value>, Error> {
        let (mut url, socket) = self.shared.connection.endpoint()?;
        let http = self.shared.http.get_or_try_init(|| self.build(&url, socket)).await?;
        let path = clean_path(path).map_err(Error::Input)?;
        let segments = url.path_segments_mut().map_err(|()| Error::Address);
        segments?.pop_if_empty().push("v1").extend(path.split('/'));
        if !parameters.is_empty() {
            url.query_pairs_mut().extend_pairs(parameters);
        }
        let mut response = self.attempt(http, method.clone(), url.clone(), body).await?;
        if let Some(active) = redirect(&url, &response) {
            response = self.attempt(http, method, active, body).await?;
        }
        let (status, mut bytes) = (response.status(), Vec::new());
        while let Some(chunk) = response.chunk().await.map_err(unreachable_error)? {
            if bytes.len() + chunk.len() > MAX_RESPONSE_BYTES {
                return Err(Error::Response(format!("more than {MAX_RESPONSE_BYTES} bytes")));
            }
            bytes.extend_from_slice(&chunk);
        }
        parse(status, &bytes)
    }

    async fn attempt(
        &self,
        http: &reqwest::Client,
        method: Method,
        url: Url,
        body: Option<&Value>,
    ) -> Result<reqwest::Response, Error> {
        // A Vault proxy can require this header.
        let mut request = http.request(method, url).header("X-Vault-Request", "true");
        let headers =
            [("X-Vault-Token", self.token.expose()), ("X-Vault-Namespace", self.namespace())];
        for (name, value) in headers.into_iter().filter(|(_, value)| !value.is_empty()) {
            let value = HeaderValue::from_str(value.trim());
            let mut value = value.map_err(|_| Error::Input(format!("invalid value of {name}")))?;
            value.set_sensitive(true);
            request = request.header(name, value);
        }
        if let Some(body) = body {
            request = request.header(CONTENT_TYPE, "application/json").body(body.to_string());
        }
        request.timeout(REQUEST_TIMEOUT).send().await.map_err(unreachable_error)
    }

    async fn build(&self, url: &Url, socket: Option<PathBuf>) -> Result<reqwest::Client, Error> {
        let connection = &self.shared.connection;
        let is_https = url.scheme() == "https";
        let mut ca_certificates: Vec<PathBuf> = connection.ca_file.iter().cloned().collect();
        if let Some(path) = connection.ca_path.clone().filter(|_| is_https) {
            let dir = path.clone();
            let files = blocking(move || {
                let entries = std::fs::read_dir(dir)?.flatten().map(|entry| entry.path());
                Ok(entries.filter(|path| path.is_file()).collect::<Vec<_>>())
            });
            let failed = |source| Error::Tls(ClientBuildError::File { path, source });
            ca_certificates.extend(files.await.map_err(failed)?);
        }
        // A proxy would see the tokens of plain HTTP, and is meant for downloads.
        let config =
            HttpClientConfig { ca_certificates, proxy: Some(String::new()), no_proxy: None };
        let tls = is_https.then_some(&connection.tls);
        let mut builder = config.api_client(tls).await.map_err(Error::Tls)?;
        if let Some(socket) = socket {
            builder = builder.unix_socket(socket);
        }
        builder.build().map_err(|error| Error::Tls(ClientBuildError::Client(error)))
    }
}

stead_api_client::views! { "snake_case"
    struct Listing { data: Folder }
    struct Folder { keys: Vec<String> }
    struct Rejection { errors: Vec<String> }
}

/// Reads a response, in which any field can be null. The decoder's error could quote it.
pub(crate) fn view<T: serde::de::DeserializeOwned>(body: Value) -> Result<T, Error> {
    stead_api::decode::from_value(body).map_err(|_| Error::Response("unexpected JSON".to_owned()))
}

/// Returns the active server to which a standby redirects, unless that would drop TLS.
fn redirect(url: &Url, response: &reqwest::Response) -> Option<Url> {
    let location = response.headers().get(LOCATION)?.to_str().ok()?;
    let target = url.join(location).ok()?;
    let is_standby = response.status() == StatusCode::TEMPORARY_REDIRECT;
    (is_standby && target.scheme() == url.scheme()).then_some(target)
}

fn unreachable_error(error: reqwest::Error) -> Error {
    let chain = error::chain(&error.without_url());
    // The outer causes only say that a request was being sent.
    let cause = chain.trim_start_matches("error sending request: ");
    Error::Unreachable(cause.trim_start_matches("client error (Connect): ").to_owned())
}

fn parse(status: StatusCode, bytes: &[u8]) -> Result<Option<Value>, Error> {
    let body = serde_json::from_slice::<Value>(bytes);
    if status.is_success() {
        let invalid = |_| Error::Response("the body is not JSON".to_owned());
        return if bytes.is_empty() { Ok(None) } else { body.map(Some).map_err(invalid) };
    }
    // Such a page comes from a proxy in front of Vault, so it does not mean that a secret is gone
    // or a token is invalid.
    let Ok(body) = body else {
        return Err(Error::Response(format!("status {} without JSON", status.as_u16())));
    };
    let Rejection { errors } = view(body).unwrap_or_default();
    let words: Vec<&str> = errors.iter().flat_map(|it| it.split_whitespace()).collect();
    let message = words.join(" ").replace(char::is_control, "");
    let message = message.chars().take(MAX_MESSAGE_CHARS).collect();
    Err(Error::Status { status: status.as_u16(), message })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_vaults_own_errors_are_permanent() {
        let error = |status, body: &str| parse(status, body.as_bytes()).unwrap_err();
        let revoked = r#"{"errors":["2 errors:\n\t* permission denied\n\t* invalid token\n\n"]}"#;
        let revoked = error(StatusCode::FORBIDDEN, revoked);
        assert!(revoked.is_invalid_token() && !revoked.is_transient());
        assert!(!revoked.to_string().contains('\n'));
        assert!(error(StatusCode::NOT_FOUND, "404 page not found").is_transient());
        let sealed = error(StatusCode::SERVICE_UNAVAILABLE, r#"{"errors":["Vault is sealed"]}"#);
        assert!(sealed.is_transient());
    }
}

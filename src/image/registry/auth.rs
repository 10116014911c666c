//! Authenticated requests to one registry repository.
//!
//! A request first carries the cached `Authorization` header, or none. Credentials are sent only in
//! response to a challenge, so a password never goes to a registry that does not require it. All
//! responses except blobs have a size limit.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use reqwest::header::{ACCEPT, AUTHORIZATION, HeaderValue, RANGE, WWW_AUTHENTICATE};
use reqwest::{Client, Response, StatusCode, Url};
use serde::Deserialize;

use super::challenge::Challenge;
use super::error::{RegistryError, SanitizedText, status_error, transport_error};
use crate::credentials::Auth;

/// Maximum size of a token response.
const MAX_TOKEN_BYTES: u64 = 1 << 20;
const MAX_ERROR_BYTES: u64 = 64 * 1024;
/// Maximum size of the token cache. A full cache is cleared, which costs one extra request per
/// repository.
const MAX_CACHED_TOKENS: usize = 256;

/// `Authorization` headers by registry, repository and credentials.
type AuthHeaders = HashMap<(String, String, Auth), HeaderValue>;

/// Cache of the last `Authorization` header that each repository accepted.
#[derive(Default)]
pub(super) struct TokenCache {
    /// Leaf lock, held only for a lookup or an insert.
    cached: Mutex<AuthHeaders>,
}

impl TokenCache {
    fn cached(&self) -> MutexGuard<'_, AuthHeaders> {
        self.cached.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Client for one repository of a registry.
pub(super) struct RepositoryClient {
    pub(super) client: Client,
    pub(super) auth: Auth,
    /// The registry as written in references.
    pub(super) registry: String,
    pub(super) repository: String,
    /// Whether to use plain HTTP.
    pub(super) insecure: bool,
}

#[derive(Deserialize)]
struct Token {
    #[serde(default)]
    token: Option<String>,
    #[serde(default)]
    access_token: Option<String>,
}

/// Builds a header value that is marked sensitive, so that it is never logged.
fn sensitive_header(text: String) -> Option<HeaderValue> {
    let mut value = HeaderValue::try_from(text).ok()?;
    value.set_sensitive(true);
    Some(value)
}

fn basic(username: &str, password: &str) -> Option<HeaderValue> {
    sensitive_header(format!("Basic {}", STANDARD.encode(format!("{username}:{password}"))))
}

impl RepositoryClient {
    fn scheme(&self) -> &'static str {
        if self.insecure { "http" } else { "https" }
    }

    /// Returns the API host. For Docker Hub it differs from the name used in references.
    fn host(&self) -> &str {
        if self.registry == "docker.io" { "index.docker.io" } else { &self.registry }
    }

    fn key(&self) -> (String, String, Auth) {
        (self.registry.clone(), self.repository.clone(), self.auth.clone())
    }

    fn invalid_response(&self, text: &str) -> RegistryError {
        RegistryError::Answer {
            registry: self.registry.clone(),
            source: SanitizedText::from_text(text),
        }
    }

    fn unauthorized(&self) -> RegistryError {
        RegistryError::Unauthorized { registry: self.registry.clone() }
    }

    /// Sends a GET for `path` below the repository, starting at byte offset `from`. Any status
    /// other than 200 or 206 is an error.
    pub(super) async fn get(
        &self,
        tokens: &TokenCache,
        path: &str,
        accept: &str,
        from: u64,
    ) -> Result<Response, RegistryError> {
        let url = format!("{}://{}/v2/{}/{path}", self.scheme(), self.host(), self.repository);
        let url = Url::parse(&url).map_err(|error| self.invalid_response(&error.to_string()))?;
        let cached = match &self.auth {
            Auth::Bearer(token) => sensitive_header(format!("Bearer {token}")),
            Auth::Configured | Auth::Anonymous | Auth::Basic { .. } => {
                tokens.cached().get(&self.key()).cloned()
            }
        };
        let response = self.send(&url, accept, from, cached.as_ref()).await?;
        // Accept a challenge only from the registry itself. A redirect target must not control
        // where the password is sent.
        if response.status() != StatusCode::UNAUTHORIZED || response.url().origin() != url.origin()
        {
            return self.check_status(response).await;
        }
        let authorization = self.authenticate(&response).await?;
        if cached.as_ref() == Some(&authorization) {
            return Err(self.unauthorized());
        }
        let response = self.send(&url, accept, from, Some(&authorization)).await?;
        let response = self.check_status(response).await?;
        {
            let mut cached = tokens.cached();
            if cached.len() >= MAX_CACHED_TOKENS {
                cached.clear();
            }
            cached.insert(self.key(), authorization);
        }
        Ok(response)
    }

    async fn send(
        &self,
        url: &Url,
        accept: &str,
        from: u64,
        authorization: Option<&HeaderValue>,
    ) -> Result<Response, RegistryError> {
        let mut request = self.client.get(url.clone()).header(ACCEPT, accept);
        if from > 0 {
            request = request.header(RANGE, format!("bytes={from}-"));
        }
        if let Some(authorization) = authorization {
            request = request.header(AUTHORIZATION, authorization.clone());
        }
        request.send().await.map_err(|error| transport_error(&self.registry, error))
    }

    /// Builds the `Authorization` header for the challenge in a 401 response.
    async fn authenticate(&self, response: &Response) -> Result<HeaderValue, RegistryError> {
        let offered = response.headers().get_all(WWW_AUTHENTICATE);
        let challenge = Challenge::choose(offered.iter().filter_map(|value| value.to_str().ok()));
        let authorization = match (challenge, &self.auth) {
            (Some(Challenge::Basic), Auth::Basic { username, password }) => {
                basic(username, password)
            }
            (Some(Challenge::Bearer { realm, service }), auth)
                if !matches!(auth, Auth::Bearer(_)) =>
            {
                let token = self.token(&realm, service.as_deref()).await?;
                sensitive_header(format!("Bearer {token}"))
            }
            _ => None,
        };
        authorization.ok_or_else(|| self.unauthorized())
    }

    /// Fetches a bearer token with pull scope for the repository.
    async fn token(&self, realm: &str, service: Option<&str>) -> Result<String, RegistryError> {
        let mut url = Url::parse(realm)
            .map_err(|_| self.invalid_response("the token realm is not a valid URL"))?;
        // A registry must not be able to make the client send a password in cleartext.
        if url.scheme() != "https" && !(self.insecure && url.scheme() == "http") {
            return Err(self.invalid_response("the token realm does not use TLS"));
        }
        url.query_pairs_mut()
            .append_pair("scope", &format!("repository:{}:pull", self.repository))
            .extend_pairs(service.map(|service| ("service", service)));
        let authorization = match &self.auth {
            Auth::Basic { username, password } => basic(username, password),
            Auth::Configured | Auth::Anonymous | Auth::Bearer(_) => None,
        };
        let response = self.send(&url, "application/json", 0, authorization.as_ref()).await?;
        let response = self.check_status(response).await?;
        let bytes = self.bytes(response, "token", MAX_TOKEN_BYTES).await?;
        let token: Token = serde_json::from_slice(&bytes)
            .map_err(|_| self.invalid_response("the token response is not valid JSON"))?;
        let token = token.token.or(token.access_token).filter(|token| !token.is_empty());
        token.ok_or_else(|| self.invalid_response("the token response contains no token"))
    }

    async fn check_status(&self, response: Response) -> Result<Response, RegistryError> {
        let status = response.status();
        if matches!(status, StatusCode::OK | StatusCode::PARTIAL_CONTENT) {
            return Ok(response);
        }
        // The status is enough to report the error if the body is too large or truncated.
        let text = self.bytes(response, "error", MAX_ERROR_BYTES).await.unwrap_or_default();
        Err(status_error(&self.registry, status.as_u16(), &text))
    }

    /// Reads a response body of at most `max_bytes`.
    pub(super) async fn bytes(
        &self,
        mut response: Response,
        resource: &'static str,
        max_bytes: u64,
    ) -> Result<Vec<u8>, RegistryError> {
        let registry = || self.registry.clone();
        let too_long =
            || RegistryError::TooLong { registry: registry(), what: resource, most: max_bytes };
        if response.content_length().is_some_and(|length| length > max_bytes) {
            return Err(too_long());
        }
        let mut bytes = Vec::new();
        while let Some(chunk) =
            response.chunk().await.map_err(|error| transport_error(&registry(), error))?
        {
            if (bytes.len() as u64).saturating_add(chunk.len() as u64) > max_bytes {
                return Err(too_long());
            }
            bytes.extend_from_slice(&chunk);
        }
        Ok(bytes)
    }
}

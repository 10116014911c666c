//! Authenticated requests to one repository of a registry or mirror, without retries.
//!
//! A request first carries the cached `Authorization` header, or none. Credentials are sent only in
//! response to a challenge from the registry's own host, and only to that host or the token realm
//! that it names. A challenge from the target of a redirect gets an anonymous token. All responses
//! except blobs have a size limit.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use reqwest::header::{
    ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderValue, LOCATION, RANGE, RETRY_AFTER,
    WWW_AUTHENTICATE,
};
use reqwest::{Method, Response, StatusCode, Url};
use serde::Deserialize;
use stead_sys::clock;
use stead_sys::ip_route::is_ipv6_only;

use super::challenge::Challenge;
use super::error::{RegistryError, SanitizedText, send_failure, status_failure, transport_failure};
use super::helper::HelperError;
use super::hosts::{Schemes, is_at};
use super::retry::{Failure, parse_retry_after};
use super::transport::{TokenKey, Transport};
use crate::credentials::{Auth, IDENTITY_TOKEN_USER};
use crate::go_json;
use crate::progress::{Notice, Progress};
use crate::reference::DEFAULT_REGISTRY;

/// Maximum size of a token response.
const MAX_TOKEN_BYTES: u64 = 1 << 20;
const MAX_ERROR_BYTES: u64 = 64 * 1024;
const MAX_REDIRECTS: usize = 10;
/// Response header that identifies a registry.
const API_VERSION: &str = "docker-distribution-api-version";

/// Client for one repository of a registry or mirror, for the duration of one pull.
pub(super) struct RepositoryClient {
    pub(super) transport: Arc<Transport>,
    pub(super) auth: Auth,
    /// The reason that `auth` is anonymous, if a credential helper failed.
    pub(super) helper_error: Option<HelperError>,
    /// The registry as written in references, or the mirror's host.
    pub(super) registry: String,
    pub(super) repository: String,
    /// For a mirror of a registry other than Docker Hub, that registry.
    pub(super) mirrored: Option<String>,
    pub(super) schemes: Schemes,
    /// The scheme that worked, if `schemes` allows both.
    pub(super) scheme: OnceLock<&'static str>,
    pub(super) has_responded: AtomicBool,
    /// Whether `auth` is a stored login, and not that of the request.
    pub(super) is_configured: bool,
    /// Whether the registry has rejected that login, and serves the repository without it.
    pub(super) is_rejected: AtomicBool,
    pub(super) progress: Progress,
}

/// The parts of a request that stay the same across redirects.
#[derive(Debug, Clone, Copy)]
pub(super) struct Fetch<'a> {
    pub(super) method: &'a Method,
    pub(super) accept: &'a str,
    /// Offset of the first requested byte.
    pub(super) from: u64,
    /// URL-encoded body of a POST.
    pub(super) form: Option<&'a str>,
    pub(super) is_anonymous: bool,
}

impl<'a> Fetch<'a> {
    pub(super) fn get(accept: &'a str) -> Self {
        Self { method: &Method::GET, accept, from: 0, form: None, is_anonymous: false }
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Token {
    token: String,
    access_token: String,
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

fn bearer(token: &str) -> Option<HeaderValue> {
    sensitive_header(format!("Bearer {token}"))
}

fn redirect_target(response: &Response) -> Option<Url> {
    let location = response.headers().get(LOCATION)?.to_str().ok()?;
    response.url().join(location).ok().filter(|_| response.status().is_redirection())
}

impl RepositoryClient {
    /// Returns the API host. For Docker Hub it differs from the name used in references.
    fn host(&self) -> &str {
        if self.registry == DEFAULT_REGISTRY { "index.docker.io" } else { &self.registry }
    }

    fn allows_plain(&self) -> bool {
        self.schemes != Schemes::Https
    }

    fn is_own(&self, url: &Url) -> bool {
        is_at(url, self.host()) && (url.scheme() == "https" || self.allows_plain())
    }

    pub(super) fn invalid_response(&self, text: &str) -> Failure {
        let source = SanitizedText::from_text(text);
        RegistryError::Answer { registry: self.registry.clone(), source }.into()
    }

    /// Sends a request for `path` below the repository. Any status other than 200 or 206 is an
    /// error.
    pub(super) async fn request(&self, path: &str, fetch: Fetch<'_>) -> Result<Response, Failure> {
        let anonymous = Fetch { is_anonymous: true, ..fetch };
        if self.is_rejected.load(Ordering::Relaxed) {
            return self.follow(path, anonymous).await;
        }
        let failure = match self.follow(path, fetch).await {
            Err(it)
                if self.is_configured
                    && self.auth != Auth::Anonymous
                    && matches!(it.error.cause(), RegistryError::Unauthorized { .. }) =>
            {
                it
            }
            result => return result,
        };
        let Ok(response) = self.follow(path, anonymous).await else { return Err(failure) };
        self.is_rejected.store(true, Ordering::Relaxed);
        self.transport.report_rejection(&self.registry, &self.auth);
        Ok(response)
    }

    async fn follow(&self, path: &str, fetch: Fetch<'_>) -> Result<Response, Failure> {
        let mut response = self.first_hop(path, fetch).await?;
        for _ in 0..MAX_REDIRECTS {
            let Some(next) = redirect_target(&response) else { break };
            response = self.authorized(&next, fetch).await?;
        }
        self.check_status(response).await
    }

    fn url(&self, scheme: &str, path: &str) -> Result<Url, Failure> {
        // The check of a login has no repository.
        let slash = if self.repository.is_empty() { "" } else { "/" };
        let url = format!("{scheme}://{}/v2/{}{slash}{path}", self.host(), self.repository);
        let mut url = Url::parse(&url).map_err(|it| self.invalid_response(&it.to_string()))?;
        if let Some(mirrored) = &self.mirrored {
            // containerd's convention for a cache that mirrors several registries.
            url.query_pairs_mut().append_pair("ns", mirrored);
        }
        Ok(url)
    }

    /// Sends the request to the registry itself. For an insecure registry, the first request of a
    /// pull detects whether it uses TLS.
    async fn first_hop(&self, path: &str, fetch: Fetch<'_>) -> Result<Response, Failure> {
        let known = match self.schemes {
            Schemes::Https => Some("https"),
            Schemes::Http => Some("http"),
            Schemes::Either => self.scheme.get().copied(),
        };
        if let Some(scheme) = known {
            return self.authorized(&self.url(scheme, path)?, fetch).await;
        }
        let plain = self.authorized(&self.url("http", path)?, fetch).await;
        if plain.as_ref().map_or_else(|_| self.has_responded(), |it| self.is_from_registry(it)) {
            self.scheme.get_or_init(|| "http");
            return plain;
        }
        let had_responded = self.has_responded();
        let secure = self.authorized(&self.url("https", path)?, fetch).await;
        if secure.is_ok() || self.has_responded() != had_responded {
            self.scheme.get_or_init(|| "https");
            return secure;
        }
        plain
    }

    /// Whether a response over plain HTTP comes from the registry. A TLS port responds with 400,
    /// and port 80 may belong to another site.
    fn is_from_registry(&self, response: &Response) -> bool {
        let status = response.status();
        let has_port = self.host().rsplit(']').next().is_some_and(|rest| rest.contains(':'));
        let is_plausible = match status.as_u16() {
            400 => false,
            402.. => has_port,
            _ => true,
        };
        is_plausible || response.headers().contains_key(API_VERSION)
    }

    pub(super) fn has_responded(&self) -> bool {
        self.has_responded.load(Ordering::Relaxed)
    }

    /// Sends a request to `url`, and repeats it once if the server's challenge can be met.
    async fn authorized(&self, url: &Url, fetch: Fetch<'_>) -> Result<Response, Failure> {
        let auth = if self.is_own(url) && !fetch.is_anonymous {
            self.auth.clone()
        } else {
            Auth::Anonymous
        };
        let origin = url.origin().ascii_serialization();
        let key = TokenKey { origin, repository: self.repository.clone(), auth };
        // The probe for plain HTTP may reach a TLS port, so it must not carry the token.
        let is_probe = url.scheme() == "http"
            && self.schemes == Schemes::Either
            && self.scheme.get().is_none();
        let cached = match &key.auth {
            Auth::Bearer(token) if !is_probe => bearer(token),
            _ => self.transport.token(&key),
        };
        let response = self.send(url, fetch, cached.as_ref()).await?;
        if response.status() != StatusCode::UNAUTHORIZED {
            return Ok(response);
        }
        let authorization = self.authenticate(&response, &key.auth).await?;
        let Some(authorization) = authorization.filter(|new| cached.as_ref() != Some(new)) else {
            return Ok(response);
        };
        let response = self.send(url, fetch, Some(&authorization)).await?;
        if response.status() != StatusCode::UNAUTHORIZED {
            self.transport.store_token(key, authorization);
        }
        Ok(response)
    }

    async fn send(
        &self,
        url: &Url,
        fetch: Fetch<'_>,
        authorization: Option<&HeaderValue>,
    ) -> Result<Response, Failure> {
        let client = self.transport.client(url).await?;
        let mut request =
            client.request(fetch.method.clone(), url.clone()).header(ACCEPT, fetch.accept);
        if fetch.from > 0 {
            request = request.header(RANGE, format!("bytes={}-", fetch.from));
        }
        if let Some(form) = fetch.form {
            let kind = "application/x-www-form-urlencoded";
            request = request.header(CONTENT_TYPE, kind).body(form.to_owned());
        }
        if let Some(authorization) = authorization {
            request = request.header(AUTHORIZATION, authorization.clone());
        }
        let response =
            request.send().await.map_err(|it| send_failure(&self.registry, it, is_ipv6_only()))?;
        self.has_responded.store(true, Ordering::Relaxed);
        if response.status().as_u16() <= 401 {
            self.progress.notify(Notice::Responded);
        }
        Ok(response)
    }

    /// Builds the `Authorization` header for the challenge in a 401 response, if `auth` can meet it.
    async fn authenticate(
        &self,
        response: &Response,
        auth: &Auth,
    ) -> Result<Option<HeaderValue>, Failure> {
        let url = response.url();
        let is_own = self.is_own(url);
        let allows_plain =
            if is_own { self.allows_plain() } else { self.transport.insecure.contains(url) };
        if url.scheme() != "https" && !allows_plain {
            return Ok(None);
        }
        let offered = response.headers().get_all(WWW_AUTHENTICATE);
        let challenge = Challenge::choose(offered.iter().filter_map(|value| value.to_str().ok()));
        Ok(match (challenge, auth) {
            (_, Auth::Bearer(token)) => bearer(token),
            (Some(Challenge::Basic), Auth::Basic { username, password }) => {
                basic(username, password)
            }
            (Some(Challenge::Bearer { realm, service, scope }), auth) => {
                let mut realm = Url::parse(&realm)
                    .map_err(|_| self.invalid_response("the token realm is not a valid URL"))?;
                // A registry must not be able to make the client send a password in cleartext.
                if realm.scheme() != "https" && !(allows_plain && realm.scheme() == "http") {
                    return Err(self.invalid_response("the token realm does not use TLS"));
                }
                // Behind a redirect or a proxy, the repository can have another name.
                let scope = scope.filter(|scope| !is_own || scope.ends_with(":pull"));
                let scope = scope.unwrap_or_else(|| format!("repository:{}:pull", self.repository));
                realm
                    .query_pairs_mut()
                    .extend_pairs((!self.repository.is_empty()).then_some(("scope", scope)))
                    .extend_pairs(service.map(|service| ("service", service)));
                bearer(&self.token(realm, auth).await?)
            }
            _ => None,
        })
    }

    /// Fetches a bearer token. `url` is the realm with the scope and service in its query.
    async fn token(&self, mut url: Url, auth: &Auth) -> Result<String, Failure> {
        let get = Fetch::get("application/json");
        let mut authorization = None;
        let mut form = None;
        match auth {
            // OAuth 2: the identity token is a refresh token.
            Auth::Basic { username, password } if username == IDENTITY_TOKEN_USER => {
                let grant = [("grant_type", "refresh_token"), ("client_id", "stead")];
                url.query_pairs_mut().extend_pairs(grant).append_pair("refresh_token", password);
                form = url.query().map(str::to_owned);
                url.set_query(None);
            }
            Auth::Basic { username, password } => authorization = basic(username, password),
            Auth::Configured | Auth::Anonymous | Auth::Bearer(_) => {}
        }
        let with_credentials = match &form {
            Some(form) => Fetch { method: &Method::POST, form: Some(form), ..get },
            None => get,
        };
        let mut response = self.send(&url, with_credentials, authorization.as_ref()).await?;
        for _ in 0..MAX_REDIRECTS {
            let Some(next) = redirect_target(&response) else { break };
            response = if next.origin() == url.origin() {
                self.send(&next, with_credentials, authorization.as_ref()).await?
            } else {
                self.send(&next, get, None).await?
            };
        }
        let response = self.check_status(response).await?;
        let bytes = self.bytes(response, "token", MAX_TOKEN_BYTES).await?;
        let Token { token, access_token } = go_json::from_slice(&bytes)
            .map_err(|_| self.invalid_response("the token response is not valid JSON"))?;
        let token = [token, access_token].into_iter().find(|token| !token.is_empty());
        token.ok_or_else(|| self.invalid_response("the token response contains no token"))
    }

    async fn check_status(&self, response: Response) -> Result<Response, Failure> {
        let status = response.status();
        if matches!(status, StatusCode::OK | StatusCode::PARTIAL_CONTENT) {
            return Ok(response);
        }
        if redirect_target(&response).is_some() {
            return Err(self.invalid_response(&format!("more than {MAX_REDIRECTS} redirects")));
        }
        let now = clock::unix_nanos() / 1_000_000_000;
        let retry_after = response.headers().get(RETRY_AFTER);
        let retry_after = retry_after.and_then(|it| parse_retry_after(it.to_str().ok()?, now));
        // The status is enough to report the error if the body is too large or truncated.
        let text = self.bytes(response, "error", MAX_ERROR_BYTES).await.unwrap_or_default();
        let failure = status_failure(&self.registry, status.as_u16(), &text, retry_after);
        Err(match &self.helper_error {
            Some(helper) if matches!(failure.error.cause(), RegistryError::Unauthorized { .. }) => {
                failure.error.with_detail(&helper.to_string()).into()
            }
            Some(_) | None => failure,
        })
    }

    /// Reads a response body of at most `max_bytes`.
    pub(super) async fn bytes(
        &self,
        mut response: Response,
        resource: &'static str,
        max_bytes: u64,
    ) -> Result<Vec<u8>, Failure> {
        let too_long = || {
            let registry = self.registry.clone();
            Failure::from(RegistryError::TooLong { registry, what: resource, most: max_bytes })
        };
        if response.content_length().is_some_and(|length| length > max_bytes) {
            return Err(too_long());
        }
        let mut bytes = Vec::new();
        while let Some(chunk) =
            response.chunk().await.map_err(|error| transport_failure(&self.registry, error))?
        {
            if (bytes.len() as u64).saturating_add(chunk.len() as u64) > max_bytes {
                return Err(too_long());
            }
            bytes.extend_from_slice(&chunk);
        }
        Ok(bytes)
    }
}

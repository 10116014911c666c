//! HTTP requests to an identity provider, bounded in time and size.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use reqwest::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use reqwest::redirect::Policy;
use reqwest::{Client, RequestBuilder, StatusCode};
use stead_sys::error;
use stead_sys::http_client::HttpClientConfig;
use url::{Url, form_urlencoded};

/// Timeout of one request, including its response body.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_RESPONSE_BYTES: usize = 1 << 20;
const MAX_REDIRECTS: usize = 5;

/// An HTTP client for one provider. Cheap to clone; clones share connections.
#[derive(Debug, Clone)]
pub(crate) struct Fetcher(Client);

/// A buffered response.
pub(crate) struct Response {
    status: StatusCode,
    pub(crate) body: Vec<u8>,
}

impl Response {
    /// Returns the body, or an error unless the status is 2xx.
    pub(crate) fn success(self) -> Result<Vec<u8>, String> {
        if self.status.is_success() {
            return Ok(self.body);
        }
        Err(format!("the provider responded with {}", self.status))
    }
}

impl Fetcher {
    /// Builds a client that trusts the system's CAs and those in the PEM text `certificates`.
    pub(crate) async fn new(certificates: &str) -> Result<Self, String> {
        let redirects = Policy::custom(|attempt| {
            let was_secure = attempt.previous().iter().any(|url| url.scheme() == "https");
            let is_downgrade = was_secure && attempt.url().scheme() != "https";
            if is_downgrade || attempt.previous().len() > MAX_REDIRECTS {
                attempt.stop()
            } else {
                attempt.follow()
            }
        });
        let client = HttpClientConfig::default().client_trusting(certificates, redirects).await;
        client.map(Self).map_err(|cause| error::chain(&cause))
    }

    /// Downloads a document, optionally with a bearer token.
    pub(crate) async fn get(&self, url: &Url, token: Option<&str>) -> Result<Vec<u8>, String> {
        let mut request = self.0.get(url.clone());
        if let Some(token) = token {
            request = request.bearer_auth(token);
        }
        send(request).await?.success()
    }

    /// Posts a form, optionally with a client's ID and secret in the `Authorization` header.
    pub(crate) async fn post(
        &self,
        url: &Url,
        form: &[(&str, &str)],
        client: Option<[&str; 2]>,
    ) -> Result<Response, String> {
        let body = form_urlencoded::Serializer::new(String::new()).extend_pairs(form).finish();
        let request = self.0.post(url.clone()).body(body);
        let mut request = request.header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        if let Some(credentials) = client {
            // RFC 6749, section 2.3.1, requires form encoding before the base64.
            let encode = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect();
            let encoded: [String; 2] = credentials.map(encode);
            let value = format!("Basic {}", STANDARD.encode(encoded.join(":")));
            request = request.header(AUTHORIZATION, value);
        }
        send(request).await
    }
}

async fn send(request: RequestBuilder) -> Result<Response, String> {
    // The URL may be private, and callers without a token see the error.
    let failed = |cause: reqwest::Error| error::chain(&cause.without_url());
    let request = request.header(ACCEPT, "application/json, */*;q=0.5").timeout(REQUEST_TIMEOUT);
    let mut response = request.send().await.map_err(failed)?;
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(failed)? {
        if body.len() + chunk.len() > MAX_RESPONSE_BYTES {
            return Err(format!("the response is longer than {MAX_RESPONSE_BYTES} bytes"));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(Response { status: response.status(), body })
}

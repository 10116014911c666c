//! Outbound HTTP client, with the proxy and CA certificates that the operator configured.

mod api;

use std::io;
use std::path::PathBuf;
use std::time::Duration;

pub use api::ApiTls;
use bytes::Bytes;
use reqwest::header::{HeaderMap, LOCATION};
use reqwest::redirect::Policy;
use reqwest::{Client, ClientBuilder, NoProxy, Proxy, Response, StatusCode, Url};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

use super::proxy_env::{self, ProxyRule};
use super::{error, self_signed, text_file};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const READ_TIMEOUT: Duration = Duration::from_mins(1);
const MAX_REDIRECTS: u32 = 10;

/// Proxy and TLS settings for outbound requests. The default is the system's CA certificates, and
/// the proxy in `HTTPS_PROXY` or `HTTP_PROXY`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HttpClientConfig {
    /// PEM files with CA certificates or self-signed server certificates to trust in addition to
    /// the system's.
    pub ca_certificates: Vec<PathBuf>,
    /// Proxy URL, which overrides the environment. Empty means no proxy.
    pub proxy: Option<String>,
    /// Comma-separated hosts that bypass the proxy.
    pub no_proxy: Option<String>,
}

/// Verification of server certificates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TlsVerify {
    /// Require a certificate from a trusted CA.
    Certified,
    /// Accept any certificate.
    Anybody,
}

/// Failure to build an HTTP client.
#[derive(Debug, thiserror::Error)]
pub enum ClientBuildError {
    /// A CA certificate file cannot be read.
    #[error("failed to read `{}`", path.display())]
    File {
        /// Path of the file.
        path: PathBuf,
        /// Underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// A certificate or the proxy URL is invalid.
    #[error("failed to configure TLS or the proxy")]
    Client(#[source] reqwest::Error),
    /// The TLS library rejected a certificate, or the task that builds the client was cancelled.
    #[error("failed to build the HTTP client: {0}")]
    Ended(String),
}

/// Failure of a download.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    /// The client could not be built.
    #[error(transparent)]
    Way(#[from] ClientBuildError),
    /// The request failed, or the response was cut off.
    #[error("{0}")]
    Unreachable(String),
    /// The response has an error status.
    #[error("the server responded with {0}")]
    Refused(StatusCode),
    /// The body exceeds the size limit.
    #[error("the response is longer than {0} bytes")]
    TooLong(u64),
}

/// Streamed response body with a size limit.
#[derive(Debug)]
pub struct Download {
    response: Response,
    max_bytes: u64,
    remaining: u64,
}

impl Download {
    /// Sends a GET request and limits the body to `max_bytes`. Follows redirects itself, so
    /// `client` must have them disabled.
    pub async fn ask(
        client: &Client,
        url: Url,
        headers: HeaderMap,
        max_bytes: u64,
    ) -> Result<Self, FetchError> {
        let (mut url, mut headers) = (url, headers);
        for _ in 0..MAX_REDIRECTS {
            let request = client.get(url.clone()).headers(headers.clone());
            let response = request.send().await.map_err(transport_error)?;
            let location = response.headers().get(LOCATION).and_then(|to| to.to_str().ok());
            let location = location.filter(|_| response.status().is_redirection());
            if let Some(next) = location.and_then(|to| url.join(to).ok()) {
                if next.origin() != url.origin() {
                    // The headers may hold credentials for the original host.
                    headers.clear();
                }
                url = next;
            } else if response.status().is_success() {
                return Ok(Self { response, max_bytes, remaining: max_bytes });
            } else {
                return Err(FetchError::Refused(response.status()));
            }
        }
        Err(FetchError::Unreachable(format!("stopped after {MAX_REDIRECTS} redirects")))
    }

    /// Returns the next chunk, or `None` at the end of the body.
    pub async fn next(&mut self) -> Result<Option<Bytes>, FetchError> {
        let chunk = self.response.chunk().await.map_err(transport_error)?;
        let length = chunk.as_ref().map_or(0, |chunk| chunk.len() as u64);
        self.remaining =
            self.remaining.checked_sub(length).ok_or(FetchError::TooLong(self.max_bytes))?;
        Ok(chunk)
    }
}

fn transport_error(error: reqwest::Error) -> FetchError {
    // The URL may contain a password.
    FetchError::Unreachable(error::chain(&error.without_url()))
}

impl HttpClientConfig {
    /// Builds a client. Loading certificates takes about 100 ms, so it runs on the blocking pool.
    pub async fn client(
        &self,
        verify: TlsVerify,
        redirects: Policy,
    ) -> Result<Client, ClientBuildError> {
        self.spawn_build(verify, redirects, Vec::new()).await
    }

    /// Builds a client that also trusts the certificates in the PEM text `certificates`.
    pub async fn client_trusting(
        &self,
        certificates: &str,
        redirects: Policy,
    ) -> Result<Client, ClientBuildError> {
        let trusted = CertificateDer::pem_slice_iter(certificates.as_bytes());
        let trusted = trusted.collect::<Result<_, _>>();
        let trusted = trusted.map_err(|error| ClientBuildError::Ended(error.to_string()))?;
        self.spawn_build(TlsVerify::Certified, redirects, trusted).await
    }

    /// Builds a client for long uploads that also trusts the PEM text `certificates`, and follows
    /// no redirects. The caller sets the timeouts, because the usual read timeout includes the time
    /// to send the request. Blocks for about 100 ms.
    pub fn upload_client(&self, certificates: &str) -> Result<Client, ClientBuildError> {
        let trusted = CertificateDer::pem_slice_iter(certificates.as_bytes());
        let trusted = trusted.collect::<Result<_, _>>();
        let trusted = trusted.map_err(|error| ClientBuildError::Ended(error.to_string()))?;
        self.finish(self.builder()?.redirect(Policy::none()), TlsVerify::Certified, trusted)
    }

    async fn spawn_build(
        &self,
        verify: TlsVerify,
        redirects: Policy,
        trusted: Vec<CertificateDer<'static>>,
    ) -> Result<Client, ClientBuildError> {
        let config = self.clone();
        let build = move || config.build(verify, redirects, trusted);
        let built = crate::tasks::spawn_blocking(build).await;
        built.unwrap_or_else(|error| Err(ClientBuildError::Ended(error.to_string())))
    }

    /// Downloads `url` into memory, and fails if it exceeds `max_bytes`.
    pub async fn small_file(&self, url: &str, max_bytes: usize) -> Result<Vec<u8>, FetchError> {
        let client = self.client(TlsVerify::Certified, Policy::none()).await?;
        let url = url.parse().map_err(|_| FetchError::Unreachable("invalid URL".to_owned()))?;
        let max_bytes = u64::try_from(max_bytes).unwrap_or(u64::MAX);
        let mut download = Download::ask(&client, url, HeaderMap::new(), max_bytes).await?;
        let mut bytes = Vec::new();
        while let Some(chunk) = download.next().await? {
            bytes.extend_from_slice(&chunk);
        }
        Ok(bytes)
    }

    /// Returns the proxy for URLs of `scheme`, which is `http` or `https`.
    pub fn proxy_for(&self, scheme: &str) -> Option<ProxyRule> {
        let bypass = self.no_proxy.clone().unwrap_or_default();
        match self.proxy.as_deref() {
            Some("") => None,
            Some(url) => Some(ProxyRule { url: url.to_owned(), bypass }),
            None => proxy_env::rule(scheme, |name| std::env::var(name).ok())
                .map(|rule| ProxyRule { bypass: format!("{},{bypass}", rule.bypass), ..rule }),
        }
    }

    fn trusted_certificates(&self) -> Result<Vec<CertificateDer<'static>>, ClientBuildError> {
        let mut trusted = Vec::new();
        for path in &self.ca_certificates {
            let failed = |source| ClientBuildError::File { path: path.clone(), source };
            let pem = text_file::read_pem(path).map_err(failed)?;
            for certificate in CertificateDer::pem_slice_iter(&pem) {
                trusted.push(certificate.map_err(|error| failed(io::Error::other(error)))?);
            }
        }
        Ok(trusted)
    }

    fn build(
        &self,
        verify: TlsVerify,
        redirects: Policy,
        trusted: Vec<CertificateDer<'static>>,
    ) -> Result<Client, ClientBuildError> {
        self.finish(self.builder()?.read_timeout(READ_TIMEOUT).redirect(redirects), verify, trusted)
    }

    fn finish(
        &self,
        builder: ClientBuilder,
        verify: TlsVerify,
        mut trusted: Vec<CertificateDer<'static>>,
    ) -> Result<Client, ClientBuildError> {
        // An error means that a provider is already installed, which is fine.
        rustls::crypto::ring::default_provider().install_default().unwrap_or_default();
        trusted.extend(self.trusted_certificates()?);
        let builder = match verify {
            TlsVerify::Certified if trusted.is_empty() => builder,
            TlsVerify::Certified => builder.tls_backend_preconfigured(
                self_signed::client_config(trusted)
                    .map_err(|error| ClientBuildError::Ended(error.to_string()))?,
            ),
            TlsVerify::Anybody => builder.tls_danger_accept_invalid_certs(true),
        };
        builder.build().map_err(ClientBuildError::Client)
    }

    /// Returns a builder with the proxies, and the settings that all clients share.
    fn builder(&self) -> Result<ClientBuilder, ClientBuildError> {
        let mut builder = Client::builder()
            .connect_timeout(CONNECT_TIMEOUT)
            .user_agent(concat!("stead/", env!("CARGO_PKG_VERSION")))
            .no_proxy();
        for scheme in ["http", "https"] {
            let Some(ProxyRule { url, bypass }) = self.proxy_for(scheme) else { continue };
            let proxy = if scheme == "http" { Proxy::http(url) } else { Proxy::https(url) };
            // The URL may contain a password.
            let proxy = proxy.map_err(|error| ClientBuildError::Client(error.without_url()))?;
            builder = builder.proxy(proxy.no_proxy(NoProxy::from_string(&bypass)));
        }
        Ok(builder)
    }
}

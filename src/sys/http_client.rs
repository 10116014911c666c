//! ◇ The client for what is out on the web, where the node's owner may have a proxy and certificates of their own.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use reqwest::header::{HeaderMap, LOCATION};
use reqwest::redirect::Policy;
use reqwest::{Certificate, Client, NoProxy, Proxy, Response, StatusCode, Url};

use super::error;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const READ_TIMEOUT: Duration = Duration::from_mins(1);
/// How often an address may lead to another.
const REDIRECTS: u32 = 10;

/// The way to the web. The default: no proxy, and the machine's certificates. Proxy variables of the agent's environment are
/// ignored.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Way {
    /// Files of PEM certificates trusted besides the machine's.
    pub ca_certificates: Vec<PathBuf>,
    /// URL of the proxy.
    pub proxy: Option<String>,
    /// Hosts reached without it, separated by commas.
    pub no_proxy: Option<String>,
}

/// Who is believed to be who they say.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trusted {
    /// Whom a trusted certificate names.
    Certified,
    /// Anybody.
    Anybody,
}

/// Why there is no client.
#[derive(Debug, thiserror::Error)]
pub enum WayError {
    /// A certificate cannot be read.
    #[error("cannot read `{}`", path.display())]
    File {
        /// Which.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// A certificate or the proxy is none.
    #[error("cannot set up TLS or the proxy")]
    Client(#[source] reqwest::Error),
    /// Whoever was to make it ended.
    #[error("the client for the web was not made: {0}")]
    Ended(String),
}

/// Why nothing, or not all, was fetched.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    /// There is no client.
    #[error(transparent)]
    Way(#[from] WayError),
    /// No answer, or only a part of one.
    #[error("{0}")]
    Unreachable(String),
    /// An answer that is no success.
    #[error("the server answered {0}")]
    Refused(StatusCode),
    /// More than was allowed.
    #[error("it is longer than {0} bytes")]
    TooLong(u64),
}

/// What comes from the web, piece by piece.
#[derive(Debug)]
pub struct Fetched {
    response: Response,
    most: u64,
    left: u64,
}

impl Fetched {
    /// Asks for `url`, which may have `most` bytes. Follows where it leads; `client` must not.
    pub async fn ask(
        client: &Client,
        url: Url,
        headers: HeaderMap,
        most: u64,
    ) -> Result<Self, FetchError> {
        let (mut url, mut headers) = (url, headers);
        for _ in 0..REDIRECTS {
            let request = client.get(url.clone()).headers(headers.clone());
            let response = request.send().await.map_err(broken)?;
            let elsewhere = response.headers().get(LOCATION).and_then(|to| to.to_str().ok());
            let elsewhere = elsewhere.filter(|_| response.status().is_redirection());
            if let Some(next) = elsewhere.and_then(|to| url.join(to).ok()) {
                if next.origin() != url.origin() {
                    // What they say may be a secret of the first host.
                    headers.clear();
                }
                url = next;
            } else if response.status().is_success() {
                return Ok(Self { response, most, left: most });
            } else {
                return Err(FetchError::Refused(response.status()));
            }
        }
        Err(FetchError::Unreachable(format!("it leads elsewhere more than {REDIRECTS} times")))
    }

    /// The next piece; none at the end.
    pub async fn next(&mut self) -> Result<Option<Bytes>, FetchError> {
        let chunk = self.response.chunk().await.map_err(broken)?;
        let length = chunk.as_ref().map_or(0, |chunk| chunk.len() as u64);
        self.left = self.left.checked_sub(length).ok_or(FetchError::TooLong(self.most))?;
        Ok(chunk)
    }
}

fn broken(error: reqwest::Error) -> FetchError {
    // A URL may have a password in it.
    FetchError::Unreachable(error::chain(&error.without_url()))
}

impl Way {
    /// Reads certificates, for about a tenth of a second, where that is nobody's loss.
    pub async fn client(&self, trusted: Trusted, follows: Policy) -> Result<Client, WayError> {
        let way = self.clone();
        let made = tokio::task::spawn_blocking(move || way.build(trusted, follows)).await;
        made.unwrap_or_else(|error| Err(WayError::Ended(error.to_string())))
    }

    /// What is at `url`, if it is no longer than `most` bytes.
    pub async fn small_file(&self, url: &str, most: usize) -> Result<Vec<u8>, FetchError> {
        let client = self.client(Trusted::Certified, Policy::none()).await?;
        let url = url.parse().map_err(|_| FetchError::Unreachable("this is no URL".to_owned()))?;
        let most = u64::try_from(most).unwrap_or(u64::MAX);
        let mut fetched = Fetched::ask(&client, url, HeaderMap::new(), most).await?;
        let mut bytes = Vec::new();
        while let Some(chunk) = fetched.next().await? {
            bytes.extend_from_slice(&chunk);
        }
        Ok(bytes)
    }

    fn build(&self, trusted: Trusted, follows: Policy) -> Result<Client, WayError> {
        // Fails when a provider is installed already, which is as good.
        rustls::crypto::ring::default_provider().install_default().unwrap_or_default();
        let mut extra = Vec::new();
        for path in &self.ca_certificates {
            let pem = std::fs::read(path)
                .map_err(|source| WayError::File { path: path.clone(), source })?;
            extra.extend(Certificate::from_pem_bundle(&pem).map_err(WayError::Client)?);
        }
        let builder = Client::builder()
            .connect_timeout(CONNECT_TIMEOUT)
            .read_timeout(READ_TIMEOUT)
            .user_agent(concat!("stead/", env!("CARGO_PKG_VERSION")))
            .redirect(follows)
            .no_proxy();
        let builder = match trusted {
            Trusted::Certified => builder.tls_certs_merge(extra),
            Trusted::Anybody => builder.tls_danger_accept_invalid_certs(true),
        };
        let builder = match &self.proxy {
            Some(proxy) => {
                let none = self.no_proxy.as_deref().and_then(NoProxy::from_string);
                builder.proxy(Proxy::all(proxy).map_err(WayError::Client)?.no_proxy(none))
            }
            None => builder,
        };
        builder.build().map_err(WayError::Client)
    }
}

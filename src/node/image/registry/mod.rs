//! OCI distribution client: fetches manifests and blobs over HTTP, with authentication.
//!
//! The HTTP client is created on the first pull, because loading the host's CA certificates takes
//! longer than starting a container. Plain HTTP and unverified certificates are accepted only from
//! registries listed as insecure. That includes loopback, where any local user can listen.
//!
//! Layer blobs are streamed; every other response has a size limit.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, OnceLock};

use auth::RepositoryClient;
use hosts::Schemes;
use stead_sys::http_client::HttpClientConfig;
use transport::Transport;

use super::credentials::{self, Auth, Login};
use super::progress::{Notice, Progress};
use super::reference::{DEFAULT_REGISTRY, Name};

mod auth;
mod blob_stream;
mod challenge;
mod download;
mod error;
mod helper;
mod hosts;
mod logins;
mod retry;
mod tags;
mod transport;

pub(crate) use blob_stream::BlobReader;
pub(crate) use download::RemoteImage;
pub use error::RegistryError;
pub use helper::{HelperError, helper_login};
pub use hosts::{Mirror, MirrorError};
pub use logins::ClusterLogin;
pub use tags::{TagFilter, TagList};

/// Registry connection settings. The default is HTTPS with the host's CA certificates and no
/// credentials.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RegistryConfig {
    /// Registries that may use plain HTTP or any certificate, as `host` or `host:port` exactly as
    /// in references. A prefix of `http://` or `https://` allows only that scheme.
    pub insecure: Vec<String>,
    /// Path of Docker's `config.json`. Only `auths`, `credHelpers` and `credsStore` are read.
    pub docker_config: Option<PathBuf>,
    /// Proxy and CA settings.
    pub way: HttpClientConfig,
}

/// Additional sources of images and credentials.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RegistrySources {
    /// Mirrors, in the order in which they are tried.
    pub mirrors: Vec<Mirror>,
    /// Credential helper for registries that Docker's `config.json` does not cover.
    pub credential_helper: Option<String>,
}

/// The settings and connections shared by all of the agent's pulls.
pub(crate) struct Registries {
    docker_config: Option<PathBuf>,
    pub(crate) sources: RegistrySources,
    transport: Arc<Transport>,
    logins: OnceLock<logins::Source>,
}

impl Registries {
    pub(crate) fn new(config: &RegistryConfig, sources: RegistrySources) -> Self {
        let transport = Arc::new(Transport::new(config));
        Self {
            docker_config: config.docker_config.clone(),
            sources,
            transport,
            logins: OnceLock::new(),
        }
    }

    /// Creates the handle for pulling an image. Sends no request.
    pub(crate) async fn remote(
        &self,
        name: &Name,
        auth: &Auth,
        progress: &Progress,
    ) -> Result<RemoteImage, RegistryError> {
        let (origin, repository) = (name.registry(), name.repository());
        let mut mirrors = Vec::new();
        for mirror in self.sources.mirrors.iter().filter(|mirror| mirror.registry == origin) {
            // The request's credentials belong to the registry. A mirror gets its own.
            let repository = format!("{}{repository}", mirror.prefix);
            let client = self.client(&mirror.host, repository, &Auth::Configured, progress).await?;
            mirrors.push(RepositoryClient {
                mirrored: (origin != DEFAULT_REGISTRY).then(|| origin.to_owned()),
                schemes: if mirror.is_plain { Schemes::Http } else { Schemes::Https },
                ..client
            });
        }
        let registry = self.client(origin, repository.to_owned(), auth, progress).await?;
        let reference = match (name.digest(), name.tag()) {
            (Some(digest), _) => digest.to_string(),
            (None, tag) => tag.unwrap_or("latest").to_owned(),
        };
        Ok(RemoteImage { mirrors, registry, failed_mirrors: AtomicUsize::new(0), reference })
    }

    async fn client(
        &self,
        registry: &str,
        repository: String,
        auth: &Auth,
        progress: &Progress,
    ) -> Result<RepositoryClient, RegistryError> {
        let is_configured = *auth == Auth::Configured;
        let login = match auth {
            Auth::Configured => self.configured_login(registry).await?,
            auth => Login::Stored(auth.clone()),
        };
        let (auth, helper_error) = match login {
            Login::Stored(auth) => (auth, None),
            Login::Helper(name) => match helper_login(&name, registry).await {
                Ok(auth) => {
                    progress.notify(Notice::Responded);
                    (auth, None)
                }
                // The image may be public.
                Err(error) => {
                    tracing::warn!(registry, %error, "failed to get registry credentials; pulling anonymously");
                    (Auth::Anonymous, Some(error))
                }
            },
        };
        Ok(RepositoryClient {
            transport: Arc::clone(&self.transport),
            auth,
            helper_error,
            registry: registry.to_owned(),
            repository,
            mirrored: None,
            schemes: self.transport.insecure.schemes(registry),
            scheme: OnceLock::new(),
            has_responded: AtomicBool::new(false),
            is_configured,
            is_rejected: AtomicBool::new(false),
            progress: progress.clone(),
        })
    }

    async fn configured_login(&self, registry: &str) -> Result<Login, RegistryError> {
        let shared = self.cluster_logins().await;
        if let Some(login) = shared.iter().find(|it| it.registry.eq_ignore_ascii_case(registry)) {
            return Ok(Login::Stored(login.auth()));
        }
        let mut login = Login::Stored(Auth::Anonymous);
        if let Some(path) = &self.docker_config {
            let text = stead_sys::text_file::read(path)
                .map_err(|source| RegistryError::File { path: path.clone(), source })?;
            login = credentials::find_login(text.as_bytes(), registry)
                .map_err(|source| RegistryError::Credentials { path: path.clone(), source })?;
        }
        Ok(match (login, &self.sources.credential_helper) {
            (Login::Stored(Auth::Anonymous), Some(helper)) => Login::Helper(helper.clone()),
            (login, _) => login,
        })
    }
}

stead_sys::redacted_debug!(Registries, sources);

//! OCI distribution client: fetches manifests and blobs over HTTP, with authentication.
//!
//! The HTTP client is created on the first pull, because loading the host's CA certificates takes
//! longer than starting a container. Plain HTTP is used only for registries listed as insecure.
//! That includes loopback, where any local user can listen.
//!
//! Layer blobs are streamed; every other response has a size limit. Proxy environment variables are
//! ignored: a proxy must be configured explicitly.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use auth::{RepositoryClient, TokenCache};
use error::transport_error;
use reqwest::redirect::Policy;
use reqwest::{Client, StatusCode};
use stead_sys::http_client::{ClientBuildError, HttpClientConfig, TlsVerify};
use tokio::sync::{OnceCell, mpsc};

use super::credentials::{self, Auth};
use super::digest::Digest;
use super::manifest::{ACCEPTED_MEDIA_TYPES, Descriptor};
use super::reference::Name;

mod auth;
mod blob_stream;
mod challenge;
mod error;

pub(crate) use blob_stream::{BlobReader, Chunk};
pub use error::RegistryError;
pub(crate) use error::SanitizedText;

const MANIFEST_TIMEOUT: Duration = Duration::from_mins(1);
/// Maximum number of times an interrupted download is resumed.
const MAX_RESUME_ATTEMPTS: u32 = 4;
const INITIAL_RESUME_BACKOFF: Duration = Duration::from_millis(200);
/// Maximum manifest size, the limit that registries commonly accept.
const MAX_MANIFEST_BYTES: u64 = 4 << 20;

/// Registry connection settings. The default is HTTPS with the host's CA certificates, no
/// credentials and no proxy.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RegistryConfig {
    /// Registries to contact over plain HTTP, as `host` or `host:port` exactly as in references.
    pub insecure: Vec<String>,
    /// Path of Docker's `config.json`. Only `auths` is read.
    pub docker_config: Option<PathBuf>,
    /// Proxy and CA settings.
    pub way: HttpClientConfig,
}

/// The HTTP client and token cache shared by all of the agent's pulls.
#[derive(Default)]
pub(crate) struct Registries {
    config: RegistryConfig,
    client: OnceCell<Client>,
    tokens: Arc<TokenCache>,
}

/// One image in a registry, with the credentials to pull it.
pub(crate) struct RemoteImage {
    access: RepositoryClient,
    tokens: Arc<TokenCache>,
    /// Tag or digest.
    reference: String,
}

impl Registries {
    pub(crate) fn new(config: RegistryConfig) -> Self {
        Self { config, client: OnceCell::new(), tokens: Arc::default() }
    }

    /// Creates the handle for pulling an image. Sends no request.
    pub(crate) async fn remote(
        &self,
        name: &Name,
        auth: &Auth,
    ) -> Result<RemoteImage, RegistryError> {
        let auth = match auth {
            Auth::Configured => self.configured_auth(name.registry())?,
            auth => auth.clone(),
        };
        let access = RepositoryClient {
            client: self.client.get_or_try_init(|| self.build_client()).await?.clone(),
            auth,
            registry: name.registry().to_owned(),
            repository: name.repository().to_owned(),
            insecure: self.config.insecure.iter().any(|insecure| insecure == name.registry()),
        };
        let reference = match (name.digest(), name.tag()) {
            (Some(digest), _) => digest.to_string(),
            (None, tag) => tag.unwrap_or("latest").to_owned(),
        };
        Ok(RemoteImage { access, tokens: Arc::clone(&self.tokens), reference })
    }

    async fn build_client(&self) -> Result<Client, RegistryError> {
        self.config.way.client(TlsVerify::Certified, Policy::default()).await.map_err(|error| {
            match error {
                ClientBuildError::File { path, source } => RegistryError::File { path, source },
                error => RegistryError::Client(SanitizedText::new(&error)),
            }
        })
    }

    fn configured_auth(&self, registry: &str) -> Result<Auth, RegistryError> {
        let Some(path) = &self.config.docker_config else { return Ok(Auth::Anonymous) };
        let bytes = std::fs::read(path)
            .map_err(|source| RegistryError::File { path: path.clone(), source })?;
        credentials::lookup(&bytes, registry)
            .map_err(|source| RegistryError::Credentials { path: path.clone(), source })
    }
}

impl std::fmt::Debug for Registries {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Registries").field("config", &self.config).finish_non_exhaustive()
    }
}

impl RemoteImage {
    /// Fetches the manifest with `digest`, or the one that the image's reference resolves to.
    pub(crate) async fn manifest(&self, digest: Option<&Digest>) -> Result<Vec<u8>, RegistryError> {
        let reference = digest.map_or_else(|| self.reference.clone(), Digest::to_string);
        let (path, accept) = (format!("manifests/{reference}"), ACCEPTED_MEDIA_TYPES.join(", "));
        let request = async {
            let response = self.access.get(&self.tokens, &path, &accept, 0).await?;
            self.access.bytes(response, "manifest", MAX_MANIFEST_BYTES).await
        };
        tokio::time::timeout(MANIFEST_TIMEOUT, request)
            .await
            .map_err(|elapsed| self.unreachable_error(&elapsed))?
    }

    fn unreachable_error(&self, error: &(dyn std::error::Error + 'static)) -> RegistryError {
        let registry = self.access.registry.clone();
        RegistryError::Unreachable { registry, source: SanitizedText::new(error) }
    }

    /// Downloads a small blob into memory and verifies its digest.
    pub(crate) async fn blob(
        &self,
        blob: &Descriptor,
        max_bytes: u64,
    ) -> Result<Vec<u8>, RegistryError> {
        let registry = self.access.registry.clone();
        let mut bytes = Vec::new();
        let (sender, mut receiver) = mpsc::channel(8);
        let collect = async {
            while let Some(Chunk::Bytes(chunk)) = receiver.recv().await {
                bytes.extend_from_slice(&chunk);
                if bytes.len() as u64 > max_bytes {
                    // Otherwise the sender would block forever on the full channel.
                    receiver.close();
                    let registry = registry.clone();
                    return Err(RegistryError::TooLong {
                        registry,
                        what: "configuration",
                        most: max_bytes,
                    });
                }
            }
            // Closing the channel wakes a blocked sender.
            receiver.close();
            Ok(())
        };
        let (sent, collected) = futures::join!(self.send(blob, &sender), collect);
        collected?;
        sent?;
        let found = Digest::of(&bytes);
        if found == blob.digest {
            return Ok(bytes);
        }
        let source = SanitizedText::mismatch(&blob.digest, &found);
        Err(RegistryError::Digest { registry, source })
    }

    /// Streams a blob to `sender`, followed by `Chunk::End`. Resumes interrupted downloads. Returns
    /// `Ok` early if the receiver is closed. The receiver must verify the digest.
    pub(crate) async fn send(
        &self,
        blob: &Descriptor,
        sender: &mpsc::Sender<Chunk>,
    ) -> Result<(), RegistryError> {
        let mut sent = 0;
        let mut backoff = INITIAL_RESUME_BACKOFF;
        let mut attempts_left = MAX_RESUME_ATTEMPTS;
        loop {
            match self.send_from(blob, &mut sent, sender).await {
                Err(DownloadError::Interrupted(error)) if attempts_left > 0 => {
                    tracing::info!(registry = %self.access.registry, blob = %blob.digest, sent, error = %SanitizedText::new(&error), "blob download interrupted; resuming");
                    tokio::time::sleep(backoff).await;
                    (backoff, attempts_left) = (backoff * 2, attempts_left - 1);
                }
                Err(DownloadError::Interrupted(error) | DownloadError::Rejected(error)) => {
                    return Err(error);
                }
                Ok(()) => return Ok(()),
            }
        }
    }

    async fn send_from(
        &self,
        blob: &Descriptor,
        sent: &mut u64,
        sender: &mpsc::Sender<Chunk>,
    ) -> Result<(), DownloadError> {
        let path = format!("blobs/{}", blob.digest);
        let request = self.access.get(&self.tokens, &path, "*/*", *sent).await;
        let mut response = request.map_err(|error| match error {
            // The registry was reachable earlier in this download, so retry.
            RegistryError::Unreachable { .. } if *sent > 0 => DownloadError::Interrupted(error),
            error => DownloadError::Rejected(error),
        })?;
        // A registry without range support resends the whole blob. Skip the bytes already
        // delivered.
        let is_partial = response.status() == StatusCode::PARTIAL_CONTENT;
        let mut skip = if is_partial { 0 } else { *sent };
        loop {
            let chunk = response.chunk().await;
            let chunk = chunk.map_err(|error| {
                DownloadError::Interrupted(transport_error(&self.access.registry, error))
            })?;
            let Some(mut chunk) = chunk else { break };
            let skipped = skip.min(chunk.len() as u64);
            skip -= skipped;
            drop(chunk.split_to(usize::try_from(skipped).unwrap_or(chunk.len())));
            *sent += chunk.len() as u64;
            if sender.send(Chunk::Bytes(chunk)).await.is_err() {
                return Ok(());
            }
        }
        sender.send(Chunk::End).await.unwrap_or_default();
        Ok(())
    }
}

/// Reason a download stopped.
enum DownloadError {
    /// The transfer was interrupted and can be resumed.
    Interrupted(RegistryError),
    Rejected(RegistryError),
}

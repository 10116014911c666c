//! Downloads of one image's manifests and blobs, with retries, resumption and mirrors.
//!
//! Mirrors are tried in order, once each. The pull stays with the first source that works, and only
//! the registry itself, which comes last, is retried.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use reqwest::header::CONTENT_RANGE;
use reqwest::{Method, Response, StatusCode};
use stead_sys::{error, ids};
use tokio::sync::mpsc;

use super::auth::{Fetch, RepositoryClient};
use super::blob_stream::Chunk;
use super::error::{RegistryError, SanitizedText, transport_failure};
use super::retry::{Backoff, Failure, Recovery};
use crate::digest::Digest;
use crate::manifest::{ACCEPTED_MEDIA_TYPES, Descriptor, Manifest};
use crate::progress::Notice;

/// Time limit of one attempt to fetch a manifest.
const MANIFEST_TIMEOUT: Duration = Duration::from_mins(1);
/// Maximum manifest size, the limit that registries commonly accept.
const MAX_MANIFEST_BYTES: u64 = 4 << 20;

/// One image in a registry, with the credentials to pull it.
pub(crate) struct RemoteImage {
    pub(super) mirrors: Vec<RepositoryClient>,
    pub(super) registry: RepositoryClient,
    /// Number of mirrors that have failed.
    pub(super) failed_mirrors: AtomicUsize,
    /// Tag or digest.
    pub(super) reference: String,
}

/// A manifest as the registry sent it.
pub(crate) struct FetchedManifest {
    pub(crate) bytes: Vec<u8>,
    /// The digest in the response's header, which a later HEAD request is compared with.
    pub(crate) reported: Option<Digest>,
}

fn reported_digest(response: &Response) -> Option<Digest> {
    response.headers().get("docker-content-digest")?.to_str().ok()?.parse().ok()
}

/// Returns the offset in the blob of the first byte of the body.
fn body_offset(response: &Response, requested: u64) -> u64 {
    if response.status() != StatusCode::PARTIAL_CONTENT {
        return 0;
    }
    let range = response.headers().get(CONTENT_RANGE).and_then(|range| range.to_str().ok());
    let start = range.and_then(|range| range.strip_prefix("bytes ")?.split_once('-'));
    start.and_then(|(start, _)| start.parse().ok()).unwrap_or(requested)
}

fn interrupted(source: &RepositoryClient, text: &str) -> Failure {
    let (registry, source) = (source.registry.clone(), SanitizedText::from_text(text));
    let error = RegistryError::Unreachable { registry, source };
    Failure { error, recovery: Recovery::After(Duration::ZERO) }
}

fn verify(registry: &str, bytes: &[u8], expected: &Digest) -> Result<(), RegistryError> {
    let found = Digest::of(bytes);
    if found == *expected {
        return Ok(());
    }
    let source = SanitizedText::mismatch(expected, &found);
    Err(RegistryError::Digest { registry: registry.to_owned(), source })
}

impl RemoteImage {
    /// Returns the source to use next, and its position.
    pub(super) fn source(&self) -> (usize, &RepositoryClient) {
        let position = self.failed_mirrors.load(Ordering::Relaxed);
        (position, self.mirrors.get(position).unwrap_or(&self.registry))
    }

    /// Prepares the next attempt after the source at `position` failed, or returns the error if
    /// there is none.
    pub(super) async fn recover(
        &self,
        position: usize,
        Failure { error, recovery }: Failure,
        backoff: &mut Backoff,
    ) -> Result<(), RegistryError> {
        let reason = error::chain(&error);
        if let Some(mirror) = self.mirrors.get(position) {
            tracing::warn!(mirror = %mirror.registry, error = %reason, "registry mirror failed; trying the next source");
            self.failed_mirrors.fetch_max(position + 1, Ordering::Relaxed);
            return Ok(());
        }
        let retry_after = match recovery {
            Recovery::After(delay) => delay,
            Recovery::IfReachedBefore if self.registry.has_responded() => Duration::ZERO,
            Recovery::IfReachedBefore | Recovery::Never => return Err(error),
        };
        let delay = backoff.next(retry_after, ids::random_u64()).ok_or(error)?;
        tracing::info!(registry = %self.registry.registry, error = %reason, ?delay, "registry request failed; retrying");
        self.registry.progress.notify(Notice::Retrying(&reason));
        tokio::time::sleep(delay).await;
        Ok(())
    }

    /// Returns the digest that the reference resolves to, using a HEAD request, which Docker Hub
    /// does not count as a pull. Returns `None` if only a GET can tell.
    pub(crate) async fn current_digest(&self) -> Result<Option<Digest>, RegistryError> {
        let (path, accept) = (format!("manifests/{}", self.reference), accepted_types());
        let mut backoff = Backoff::default();
        loop {
            let (position, source) = self.source();
            let head = Fetch { method: &Method::HEAD, ..Fetch::get(&accept) };
            match source.request(&path, head).await {
                Ok(response) => return Ok(reported_digest(&response)),
                Err(failure) if matches!(failure.error, RegistryError::Unreachable { .. }) => {
                    self.recover(position, failure, &mut backoff).await?;
                }
                // The registry may not support HEAD, and only a GET returns its error message.
                Err(Failure { recovery: Recovery::After(delay), .. }) if delay.is_zero() => {
                    return Ok(None);
                }
                Err(Failure { recovery: Recovery::Never, .. }) => return Ok(None),
                Err(failure) => self.recover(position, failure, &mut backoff).await?,
            }
        }
    }

    /// Fetches and verifies the manifest with `digest`, or fetches the one that the image's tag
    /// resolves to.
    pub(crate) async fn manifest(
        &self,
        digest: Option<&Digest>,
    ) -> Result<FetchedManifest, RegistryError> {
        let reference = digest.map_or_else(|| self.reference.clone(), Digest::to_string);
        let (path, accept) = (format!("manifests/{reference}"), accepted_types());
        let mut backoff = Backoff::default();
        loop {
            let (position, source) = self.source();
            let attempt = async {
                let response = source.request(&path, Fetch::get(&accept)).await?;
                let reported = reported_digest(&response);
                let bytes = source.bytes(response, "manifest", MAX_MANIFEST_BYTES).await?;
                digest.map_or(Ok(()), |digest| verify(&source.registry, &bytes, digest))?;
                if position < self.mirrors.len() && Manifest::parse(&bytes).is_err() {
                    return Err(source.invalid_response("expected an image manifest"));
                }
                Ok(FetchedManifest { bytes, reported })
            };
            let failure = match tokio::time::timeout(MANIFEST_TIMEOUT, attempt).await {
                Ok(Ok(manifest)) => return Ok(manifest),
                Ok(Err(failure)) => failure,
                Err(_) => Failure {
                    recovery: Recovery::Never,
                    ..interrupted(source, "the manifest request timed out")
                },
            };
            self.recover(position, failure, &mut backoff).await?;
        }
    }

    /// Downloads a small blob into memory and verifies its digest.
    pub(crate) async fn blob(
        &self,
        blob: &Descriptor,
        max_bytes: u64,
    ) -> Result<Vec<u8>, RegistryError> {
        let (sender, mut receiver) = mpsc::channel(8);
        // Each future drops its end of the channel when it completes, which ends the other.
        let send = async move { self.send(blob, &sender).await };
        let collect = async move {
            let mut bytes = Vec::new();
            while let Some(Chunk::Bytes(chunk)) = receiver.recv().await {
                bytes.extend_from_slice(&chunk);
                if bytes.len() as u64 > max_bytes {
                    return None;
                }
            }
            Some(bytes)
        };
        let (sent, collected) = futures::join!(send, collect);
        let registry = &self.source().1.registry;
        let bytes = collected.ok_or_else(|| RegistryError::TooLong {
            registry: registry.clone(),
            what: "configuration",
            most: max_bytes,
        })?;
        sent?;
        verify(registry, &bytes, &blob.digest).map(|()| bytes)
    }

    /// Streams a blob to `sender`, followed by `Chunk::End`. Resumes an interrupted download for as
    /// long as attempts receive new data. Returns `Ok` early if the receiver is closed. The receiver
    /// must verify the digest.
    pub(crate) async fn send(
        &self,
        blob: &Descriptor,
        sender: &mpsc::Sender<Chunk>,
    ) -> Result<(), RegistryError> {
        let (mut sent, mut backoff) = (0, Backoff::default());
        while !sender.is_closed() {
            let ((position, source), before) = (self.source(), sent);
            match send_from(source, blob, &mut sent, sender).await {
                Ok(()) => break,
                // The connection broke after the last byte.
                Err(_) if blob.size > 0 && sent >= blob.size => break,
                Err(failure) => {
                    if sent > before {
                        backoff.record_progress();
                    }
                    self.recover(position, failure, &mut backoff).await?;
                }
            }
        }
        sender.send(Chunk::End).await.unwrap_or_default();
        Ok(())
    }
}

fn accepted_types() -> String {
    ACCEPTED_MEDIA_TYPES.join(", ")
}

/// Requests the blob from offset `sent`, and advances `sent` as it passes data to `sender`.
async fn send_from(
    source: &RepositoryClient,
    blob: &Descriptor,
    sent: &mut u64,
    sender: &mpsc::Sender<Chunk>,
) -> Result<(), Failure> {
    let fetch = Fetch { from: *sent, ..Fetch::get("*/*") };
    let mut response = source.request(&format!("blobs/{}", blob.digest), fetch).await?;
    // A registry without range support resends the whole blob. Skip the bytes already delivered.
    let Some(mut skip) = sent.checked_sub(body_offset(&response, *sent)) else {
        return Err(source.invalid_response("the response starts after the requested offset"));
    };
    let is_whole = response.status() == StatusCode::OK && response.content_length().is_some();
    let failed = |error| transport_failure(&source.registry, error);
    while let Some(mut chunk) = response.chunk().await.map_err(failed)? {
        let skipped = skip.min(chunk.len() as u64);
        skip -= skipped;
        drop(chunk.split_to(usize::try_from(skipped).unwrap_or(chunk.len())));
        *sent += chunk.len() as u64;
        if sender.send(Chunk::Bytes(chunk)).await.is_err() {
            return Ok(());
        }
    }
    if !is_whole && *sent < blob.size {
        return Err(interrupted(source, "the response ended before the end of the blob"));
    }
    Ok(())
}

//! The bodies of downloads. A body ends normally only after its source has reported success.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use stead_feature::fail;
use stead_http::feature_api::FeatureResponse;
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_sys::error::{Error, ErrorKind};
use tokio::io::AsyncRead;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_util::io::ReaderStream;

use super::Backups;

pub(super) const CONTENT_TYPE: &str = "application/octet-stream";
pub(super) const CHUNK_BYTES: usize = 64 << 10;
/// Time after which a download that makes no progress is aborted.
const IDLE_TIMEOUT: Duration = Duration::from_mins(5);
const SLOT_TIMEOUT: Duration = Duration::from_secs(10);

/// Limits the threads or processes that read files for users.
#[derive(Debug)]
pub(super) struct Slots<const N: usize>(Arc<Semaphore>);

impl<const N: usize> Default for Slots<N> {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(N)))
    }
}

impl<const N: usize> Slots<N> {
    pub(super) async fn take(&self) -> NodeApiResult<OwnedSemaphorePermit> {
        let taken = tokio::time::timeout(SLOT_TIMEOUT, Arc::clone(&self.0).acquire_owned()).await;
        taken.ok().and_then(Result::ok).ok_or_else(|| {
            let text = format!("{N} downloads are running");
            Error::new(ErrorKind::Busy, text).hint("wait for one to finish").into()
        })
    }
}

pub(super) fn interrupted() -> NodeApiError {
    fail(ErrorKind::Unavailable, "the download was interrupted")
}

/// Streams the bytes that `source` writes to the other end of `reader`. A failure before the first
/// byte is an error response, and a later one aborts the body.
pub(super) async fn respond(
    cx: &Backups,
    reader: impl AsyncRead + Unpin + Send + 'static,
    source: impl Future<Output = NodeApiResult<()>> + Send + 'static,
) -> NodeApiResult<FeatureResponse> {
    let (sender, mut receiver) = mpsc::channel::<NodeApiResult<Option<Bytes>>>(2);
    cx.spawn("download", async move {
        let forward = async {
            let mut chunks = ReaderStream::with_capacity(reader, CHUNK_BYTES);
            loop {
                let read = tokio::time::timeout(IDLE_TIMEOUT, chunks.try_next()).await;
                let Some(chunk) = read.ok().and_then(Result::ok).ok_or_else(interrupted)? else {
                    return NodeApiResult::Ok(());
                };
                sender
                    .send_timeout(Ok(Some(chunk)), IDLE_TIMEOUT)
                    .await
                    .map_err(|_| interrupted())?;
            }
        };
        let result = futures::future::try_join(source, forward).await;
        if let Err(error) = &result {
            tracing::info!(error = ?error.text, "download from a volume failed");
        }
        drop(sender.send_timeout(result.map(|_| None), IDLE_TIMEOUT).await);
    });
    let Some(first) = receiver.recv().await.ok_or_else(interrupted)?? else {
        return Ok(FeatureResponse::Stream(CONTENT_TYPE, stream::empty().boxed()));
    };
    let rest = stream::try_unfold(receiver, |mut receiver| async move {
        let chunk = receiver.recv().await.ok_or_else(interrupted)??;
        NodeApiResult::Ok(chunk.map(|chunk| (chunk, receiver)))
    });
    Ok(FeatureResponse::Stream(CONTENT_TYPE, stream::iter([Ok(first)]).chain(rest).boxed()))
}

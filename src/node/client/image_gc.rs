//! Removes images some time after their last task stops, as Nomad's Docker driver does. The image
//! store selects which ones. Those of a stopped project stay, as do those that an undo may need.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use stead_image::Store;
use stead_sys::error;
use stead_sys::tasks::CancellationToken;

use crate::context::ClientContext;
use crate::task::kept_layer;

/// Delay after a failed collection, which is most likely a disk error.
const RETRY_INTERVAL: Duration = Duration::from_mins(1);

/// Runs until stopped. Sleeps until a task releases an image or the next image is due.
pub(crate) async fn collect(
    client: Arc<ClientContext>,
    store: Store,
    delay: Duration,
    stop: CancellationToken,
) {
    loop {
        // Pinned only during the collection, so that `down -rmi` can remove them.
        let kept = [kept_layer::awaited_images(&client), store.kept_images()].concat();
        let mut next = match store.collect_spent(delay).await {
            Ok((removed, next)) => {
                if !removed.images.is_empty() {
                    let (images, bytes) = (removed.images.len(), removed.bytes);
                    tracing::info!(images, bytes, "removed unused images");
                }
                next
            }
            Err(error) => {
                tracing::warn!(error = %error::chain(&error), "failed to remove unused images");
                Some(RETRY_INTERVAL)
            }
        };
        if !kept.is_empty() {
            drop(kept);
            // That release must not start another pass. The timer covers any concurrent one.
            store.released().now_or_never();
            next = next.or_else(|| Some(delay.max(RETRY_INTERVAL)));
        }
        let due = async {
            match next {
                Some(wait) => tokio::time::sleep(wait).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            // Cancel safe: both are only wake-ups.
            () = due => {}
            () = store.released() => {}
        }
    }
}

//! Removes images some time after their last task stops, as Nomad's Docker driver does. The image
//! store selects which ones.

use std::time::Duration;

use stead_image::Store;
use stead_sys::error;
use stead_sys::tasks::CancellationToken;

/// Delay after a failed collection, which is most likely a disk error.
const RETRY_INTERVAL: Duration = Duration::from_mins(1);

/// Runs until stopped. Sleeps until a task releases an image or the next image is due.
pub(crate) async fn collect(store: Store, delay: Duration, stop: CancellationToken) {
    loop {
        let next = match store.collect_spent(delay).await {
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

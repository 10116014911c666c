//! ◇ Removes images some time after their last task. Nomad: its docker driver does. Which ones is the store's to say.

use std::time::Duration;

use stead_image::Store;
use stead_sys::error;
use stead_sys::tasks::Stop;

/// After a failure, most likely of the disk, it is tried again.
const AGAIN: Duration = Duration::from_mins(1);

/// Goes on until told to stop; asleep as long as no task lets an image go.
pub(crate) async fn collect(store: Store, delay: Duration, stop: Stop) {
    loop {
        let next = match store.collect_spent(delay).await {
            Ok((removed, next)) => {
                if !removed.images.is_empty() {
                    let (images, bytes) = (removed.images.len(), removed.bytes);
                    tracing::info!(images, bytes, "removed images that no task has used lately");
                }
                next
            }
            Err(error) => {
                tracing::warn!(error = %error::chain(&error), "unused images stay");
                Some(AGAIN)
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
            // Both only say that it is time to look again.
            () = due => {}
            () = store.released() => {}
        }
    }
}

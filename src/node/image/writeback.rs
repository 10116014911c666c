//! Syncs the store's file system during a pull, so that little is left for the final sync.
//!
//! The kernel would keep a whole image in memory, and the disk would be idle until the last layer
//! is unpacked. Starting writeback for each file costs more CPU time than these batches.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Notify;

use super::disk::failed;
use super::error::ImageError;
use super::progress::{Event, Progress};
use super::store::blocking;

/// Compressed bytes between two syncs.
const SYNC_INTERVAL_BYTES: u64 = 16 << 20;

/// The syncs of one image.
#[derive(Debug)]
pub(crate) struct Writeback {
    path: PathBuf,
    root: File,
    due: Notify,
}

impl Writeback {
    /// Call this before the first write. syncfs(2) does not report a write error to a descriptor
    /// that was opened after another sync had reported it.
    pub(crate) fn open(path: &Path) -> Result<Arc<Self>, ImageError> {
        let root = File::open(path).map_err(failed("open", path))?;
        Ok(Arc::new(Self { path: path.to_owned(), root, due: Notify::new() }))
    }

    /// Flushes the file system to disk. Blocking.
    pub(crate) fn sync(&self) -> Result<(), ImageError> {
        nix::unistd::syncfs(&self.root).map_err(|errno| failed("sync", &self.path)(errno.into()))
    }

    /// Returns a listener that counts the bytes read, and forwards events to `progress`.
    pub(crate) fn counting(self: &Arc<Self>, progress: Progress) -> Progress {
        let (writeback, total) = (Arc::clone(self), AtomicU64::new(0));
        Progress::new(move |event| {
            if let Event::Read { bytes, .. } = event {
                let unsynced = total.fetch_add(bytes, Ordering::Relaxed) % SYNC_INTERVAL_BYTES;
                if unsynced + bytes >= SYNC_INTERVAL_BYTES {
                    writeback.due.notify_one();
                }
            }
            progress.emit(event);
        })
    }

    /// Runs `work`, and syncs after each interval that [`Self::counting`] has seen. Waits for a sync
    /// in progress, because the next one would not repeat its error.
    pub(crate) async fn during(
        self: &Arc<Self>,
        image: &str,
        work: impl Future<Output = Result<(), ImageError>>,
    ) -> Result<(), ImageError> {
        let finished = Notify::new();
        let working = async { work.await.map(|()| finished.notify_one()) };
        futures::future::try_join(working, self.sync_until(image, &finished)).await.map(drop)
    }

    async fn sync_until(
        self: &Arc<Self>,
        image: &str,
        finished: &Notify,
    ) -> Result<(), ImageError> {
        loop {
            tokio::select! {
                biased;
                () = finished.notified() => return Ok(()),
                () = self.due.notified() => {}
            }
            let writeback = Arc::clone(self);
            blocking(image, move || writeback.sync()).await?;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::OpenOptionsExt as _;

    use super::*;
    use crate::digest::Digest;

    #[tokio::test]
    async fn only_a_large_pull_syncs_early_and_it_fails_with_that_sync() {
        for (bytes, is_synced) in [(1000, false), (SYNC_INTERVAL_BYTES / 2, true)] {
            // syncfs(2) rejects such a descriptor.
            let root = File::options().read(true).custom_flags(libc::O_PATH).open(".").unwrap();
            let writeback = Arc::new(Writeback { path: ".".into(), root, due: Notify::new() });
            let progress = writeback.counting(Progress::none());
            let work = async {
                for _ in 0..2 {
                    progress.emit(Event::Read { layer: Digest::of(b""), bytes });
                    tokio::task::yield_now().await;
                }
                Ok(())
            };
            assert_eq!(writeback.during("image", work).await.is_err(), is_synced);
        }
    }
}

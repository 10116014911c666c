//! Syncs the store's file system during a pull, so that little is left for the final sync.
//!
//! The kernel would keep a whole image in memory, and the disk would be idle until the last layer
//! is unpacked. Starting writeback for each file costs more CPU time than these batches.

use std::fs::File;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use nix::errno::Errno;
use tokio::sync::Notify;

use super::digest::Digest;
use super::disk::{Disk, failed};
use super::error::ImageError;
use super::progress::{Event, Progress};
use super::store::{Inner, blocking};

/// Compressed bytes between two syncs.
const SYNC_INTERVAL_BYTES: u64 = 16 << 20;

/// The syncs of one image.
#[derive(Debug)]
pub(crate) struct Writeback {
    pub(crate) inner: Arc<Inner>,
    root: File,
    /// The store's count when this image began.
    failed_syncs: u64,
    due: Notify,
}

impl Writeback {
    /// Call this before the first write. syncfs(2) does not report a write error to a descriptor
    /// that was opened after another sync had reported it.
    pub(crate) fn open(inner: &Arc<Inner>) -> Result<Arc<Self>, ImageError> {
        let (path, failed_syncs) = (inner.disk.root(), inner.inventory().failed_syncs);
        let root = File::open(path).map_err(failed("open", path))?;
        Ok(Arc::new(Self { inner: Arc::clone(inner), root, failed_syncs, due: Notify::new() }))
    }

    /// Flushes the file system to disk. Blocking.
    pub(crate) fn sync(&self) -> Result<(), ImageError> {
        if let Err(errno) = nix::unistd::syncfs(&self.root) {
            self.inner.inventory().failed_syncs += 1;
            return Err(self.discard(errno, |_| true));
        }
        self.check(None)
    }

    /// Fails if any sync of the store has failed since this image began, and then discards the layer
    /// that was just `published`. Blocking.
    pub(crate) fn check(&self, published: Option<Digest>) -> Result<(), ImageError> {
        if self.inner.inventory().failed_syncs == self.failed_syncs {
            return Ok(());
        }
        Err(self.discard(Errno::EIO, |id| Some(id) == published))
    }

    /// Discards layers of unfinished images. The kernel does not retry a failed write, so the next
    /// sync would succeed although their files have holes.
    fn discard(&self, errno: Errno, is_suspect: impl Fn(Digest) -> bool) -> ImageError {
        let disk = &self.inner.disk;
        let mut inventory = self.inner.inventory();
        let trash: Result<Vec<_>, _> = disk.layers_on_disk().and_then(|layers| {
            let unsynced = layers
                .into_keys()
                .filter(|id| is_suspect(*id) && !inventory.is_durable(id))
                .collect();
            inventory.drop_missing_layers(&unsynced);
            unsynced.iter().map(|id| disk.remove_layer(id)).collect()
        });
        drop(inventory);
        match trash {
            Ok(trash) => Disk::sweep(trash),
            Err(error) => tracing::warn!(%error, "failed to discard layers after a write error"),
        }
        failed("sync", disk.root())(errno.into())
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
    use crate::inventory::{Layer, Record};
    use crate::store::{Store, StoreConfig};

    fn failing(dir: &std::path::Path) -> Arc<Writeback> {
        let inner = Arc::clone(&Store::open(dir, StoreConfig::default()).unwrap().inner);
        // syncfs(2) rejects such a descriptor.
        let root = File::options().read(true).custom_flags(libc::O_PATH).open(dir).unwrap();
        Arc::new(Writeback { inner, root, failed_syncs: 0, due: Notify::new() })
    }

    #[tokio::test]
    async fn a_failed_sync_leaves_a_retry_only_the_layers_of_stored_images() {
        let dir = tempfile::tempdir().unwrap();
        let writeback = failing(dir.path());
        let inner = &writeback.inner;
        let publish = |name: &str| {
            let layer = Layer { diff_id: Digest::of(name.as_bytes()), size: 1 };
            std::fs::create_dir_all(inner.disk.layer(&layer.diff_id)).unwrap();
            inner.inventory().add_layer(layer);
            layer
        };
        let (stored, unsynced) = (publish("stored"), publish("unsynced"));
        let (id, config, details) = (Digest::of(b"image"), Arc::default(), Arc::default());
        let record = Record { id, config, details, layers: vec![stored], loaded: false };
        inner.inventory().add_image(Arc::new(record), 0);
        let concurrent = Writeback::open(inner).unwrap();

        writeback.sync().unwrap_err();
        assert!(!inner.disk.layer(&unsynced.diff_id).exists());
        let retry = Writeback::open(inner).unwrap();
        let (late, retried) = (publish("late"), publish("retried"));
        concurrent.check(Some(late.diff_id)).unwrap_err();
        for (layer, is_kept) in [(stored, true), (unsynced, false), (late, false), (retried, true)]
        {
            assert_eq!(inner.disk.layer(&layer.diff_id).exists(), is_kept);
            assert_eq!(inner.inventory().layer(&layer.diff_id).is_some(), is_kept);
        }
        retry.check(None).unwrap();
    }

    #[tokio::test]
    async fn only_a_large_pull_syncs_early_and_it_fails_with_that_sync() {
        for (bytes, is_synced) in [(1000, false), (SYNC_INTERVAL_BYTES / 2, true)] {
            let dir = tempfile::tempdir().unwrap();
            let writeback = failing(dir.path());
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

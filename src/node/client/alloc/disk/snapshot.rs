//! Streams the ephemeral disk of an allocation to an API caller, as a tar archive.

use std::io::{self, BufWriter};

use stead_sys::tasks::blocking;
use tokio::sync::{Semaphore, mpsc};

use super::archive;
use super::export::{CHUNK_BYTES, ChunkWriter, IDLE_TIMEOUT};
use super::rename::Part;
use crate::alloc::dir::AllocDir;
use crate::endpoint::ClientEndpoint;
use crate::error::ClientError;

/// Maximum number of archives that are streamed at once. Each occupies a thread.
const MAX_SNAPSHOTS: usize = 4;

static SNAPSHOTS: Semaphore = Semaphore::const_new(MAX_SNAPSHOTS);

impl ClientEndpoint {
    /// Packs `alloc/data` and each task's `local/`. An empty chunk ends a complete archive. The
    /// tasks keep running, so the files are not from a single moment.
    pub fn disk_archive(
        &self,
        alloc: &str,
    ) -> Result<mpsc::Receiver<io::Result<Vec<u8>>>, ClientError> {
        let parts = Part::all(self.tasks(alloc)?.iter());
        let dir = AllocDir::new(&self.client.settings.alloc_dir, &self.alloc(alloc)?.id);
        let permit = SNAPSHOTS.try_acquire().map_err(|_| ClientError::File {
            text: format!("this node already streams {MAX_SNAPSHOTS} snapshots; try again later"),
            missing: false,
        })?;
        let (sender, chunks) = mpsc::channel(1);
        let export = async move {
            let writer = BufWriter::with_capacity(CHUNK_BYTES, ChunkWriter(sender.clone()));
            let packed = blocking(move || archive::pack(dir.root(), &parts, writer)).await;
            drop(permit);
            // The caller may have disconnected.
            drop(sender.send_timeout(packed.map(|()| Vec::new()), IDLE_TIMEOUT).await);
        };
        let tasks = &self.client.disks.exports.tasks;
        let stop = tasks.stop_token();
        tasks.spawn("disk snapshot", async move {
            stop.run_until_cancelled(export).await;
        });
        Ok(chunks)
    }
}

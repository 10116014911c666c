//! Serves the disk of a stopped allocation to its successor on another node.

use std::collections::BTreeMap;
use std::io::{self, BufWriter, Write};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use stead_model::ephemeral_disk::{DiskState, NodeCall, Operation};
use stead_model::volume_call::{CallError, encode};
use stead_sys::tasks::{TaskSet, blocking};
use tokio::sync::mpsc;

use super::archive;
use super::rename::{self, Part};
use crate::alloc::dir::AllocDir;
use crate::context::ClientContext;

/// Size of a chunk. A transfer holds three in memory.
pub(super) const CHUNK_BYTES: usize = 512 << 10;

/// A transfer is abandoned when no chunk has been read for this long.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_mins(2);

/// Transfers in progress, by ID.
#[derive(Debug)]
pub(super) struct Exports {
    transfers: Mutex<BTreeMap<String, SharedTransfer>>,
    pub(super) tasks: TaskSet,
}

type SharedTransfer = Arc<tokio::sync::Mutex<Transfer>>;

#[derive(Debug)]
struct Transfer {
    /// The chunks, an empty one at the end, or an error.
    chunks: mpsc::Receiver<io::Result<Vec<u8>>>,
    /// The latest chunk with its position, in case its response is lost.
    latest: Option<(u64, String)>,
}

/// Sends each write as one chunk.
pub(super) struct ChunkWriter(pub(super) mpsc::Sender<io::Result<Vec<u8>>>);

impl Write for ChunkWriter {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let chunk = &data[..data.len().min(CHUNK_BYTES)];
        if !chunk.is_empty() {
            let sent = self.0.send_timeout(Ok(chunk.to_vec()), IDLE_TIMEOUT);
            let sent = tokio::runtime::Handle::current().block_on(sent);
            sent.map_err(|_| io::Error::other("the transfer was abandoned"))?;
        }
        Ok(chunk.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Runs a call of the successor's node.
pub(crate) async fn serve(client: &ClientContext, call: NodeCall) -> Result<Value, CallError> {
    let state = super::state(client, &call.source).await;
    if let Operation::Probe = call.operation {
        return encode(&state);
    }
    let handle = match state {
        DiskState::Ready => client.disks.handle(&call.source).await,
        DiskState::Missing | DiskState::InUse => None,
    };
    let missing = || CallError::Conflict(format!("alloc {} has no disk", call.source.short()));
    let parts = Part::all(handle.ok_or_else(missing)?.tasks.keys());
    let root = AllocDir::new(&client.settings.alloc_dir, &call.source).root().to_owned();
    if let Operation::Read { transfer, chunk } = call.operation {
        let exports = &client.disks.exports;
        let transfer = exports.find(&transfer, (chunk == 0).then_some((root, parts)))?;
        return transfer.lock().await.read(chunk).await.map(Value::String);
    }
    let removed = blocking(move || rename::remove_parts(&parts, &root)).await;
    removed.map(|()| Value::Null).map_err(|error| CallError::Failed(error.to_string()))
}

impl Exports {
    pub(super) fn new(tasks: TaskSet) -> Self {
        Self { transfers: Mutex::default(), tasks }
    }

    /// Returns a transfer. If it is new, `start` is the allocation directory and the parts to pack.
    fn find(
        self: &Arc<Self>,
        id: &str,
        start: Option<(PathBuf, Vec<Part>)>,
    ) -> Result<SharedTransfer, CallError> {
        let mut transfers = self.transfers.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = transfers.get(id) {
            return Ok(Arc::clone(known));
        }
        let (root, parts) = start.ok_or_else(interrupted)?;
        let (sender, chunks) = mpsc::channel(1);
        let transfer = Arc::new(tokio::sync::Mutex::new(Transfer { chunks, latest: None }));
        transfers.insert(id.to_owned(), Arc::clone(&transfer));
        let (exports, id) = (Arc::clone(self), id.to_owned());
        let export = async move {
            let writer = BufWriter::with_capacity(CHUNK_BYTES, ChunkWriter(sender.clone()));
            let packed = blocking(move || archive::pack(&root, &parts, writer)).await;
            if sender.send_timeout(packed.map(|()| Vec::new()), IDLE_TIMEOUT).await.is_ok() {
                // The last chunks have yet to be read.
                tokio::time::sleep(IDLE_TIMEOUT).await;
            }
        };
        let stop = self.tasks.stop_token();
        self.tasks.spawn("disk export", async move {
            stop.run_until_cancelled(export).await;
            exports.transfers.lock().unwrap_or_else(PoisonError::into_inner).remove(&id);
        });
        Ok(transfer)
    }
}

impl Transfer {
    async fn read(&mut self, position: u64) -> Result<String, CallError> {
        match &self.latest {
            Some((latest, data)) if *latest == position => return Ok(data.clone()),
            Some((latest, _)) if latest + 1 != position => return Err(interrupted()),
            Some(_) | None => {}
        }
        let chunk = self.chunks.recv().await.ok_or_else(interrupted)?;
        let chunk = chunk.map_err(|error| CallError::Failed(format!("failed to read: {error}")))?;
        let data = STANDARD.encode(chunk);
        self.latest = Some((position, data.clone()));
        Ok(data)
    }
}

fn interrupted() -> CallError {
    CallError::Conflict("the transfer was interrupted".to_owned())
}
